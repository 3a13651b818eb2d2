# FORWARD
from vsodpipe.train.logs import (
    KINDS,  # noqa: F401
    Logger,  # noqa: F401
    MLflow,  # noqa: F401
    TensorBoard,  # noqa: F401
    WeightsAndBiases,  # noqa: F401
    check_installed,  # noqa: F401
    open_loggers,  # noqa: F401
)
