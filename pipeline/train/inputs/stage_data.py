# FORWARD
from vsodpipe.train.checks import check_current  # noqa: F401
from vsodpipe.train.stage_data import (
    add_ignored_pixels,  # noqa: F401
    apply_training_inputs,  # noqa: F401
    open_clips,  # noqa: F401
    select_data,  # noqa: F401
)
from vsodpipe.train.step import move_to_device  # noqa: F401
