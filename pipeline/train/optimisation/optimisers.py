# FORWARD
from vsodpipe.models.optimisers import (
    build_optimiser,  # noqa: F401
    compute_learning_rate,  # noqa: F401
    find_group,  # noqa: F401
    find_group_module,  # noqa: F401
    set_learning_rate,  # noqa: F401
)
