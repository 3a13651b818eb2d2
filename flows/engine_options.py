# FORWARD
from vsodpipe.datasets.engine_options import (
    DEFAULT_ENGINE,  # noqa: F401
    EngineOptions,  # noqa: F401
    find_weights_file,  # noqa: F401
)
