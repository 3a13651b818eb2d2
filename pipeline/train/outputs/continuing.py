# FORWARD
from vsodpipe.train.continuing import (
    RUNS,  # noqa: F401
    describe_initial_weights_mismatch,  # noqa: F401
    describe_recipe_mismatch,  # noqa: F401
    find_interrupted,  # noqa: F401
    list_idle_runs,  # noqa: F401
)
