# FORWARD
from vsodpipe.train.step import (
    choose_sizes,  # noqa: F401
    resize_batch,  # noqa: F401
    scale_batch,  # noqa: F401
    scale_size,  # noqa: F401
)
