# FORWARD
from vsodpipe.flows.output.writers import (
    MAX_COMPONENT,  # noqa: F401
    MotionLimiter,  # noqa: F401
)
