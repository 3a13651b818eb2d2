# FORWARD
from vsodpipe.flows.records.record import (
    CUTS,  # noqa: F401
    FlowAtCuts,  # noqa: F401
    read_cuts,  # noqa: F401
)
