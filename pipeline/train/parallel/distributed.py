# FORWARD
from vsodpipe.train.distributed import (
    MAX_BARRIER_WAIT,  # noqa: F401
    Distributed,  # noqa: F401
    T,  # noqa: F401
    assign_device,  # noqa: F401
    explain_communication_error,  # noqa: F401
    is_communication_error,  # noqa: F401
    join_process_group,  # noqa: F401
)
