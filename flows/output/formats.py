# FORWARD
from vsodpipe.flows.flow_options import (
    FLOW_FORMATS,  # noqa: F401
    JPEG_QUALITY,  # noqa: F401
    OCCLUSION,  # noqa: F401
    OUTPUT_FORMATS,  # noqa: F401
    SIXTEEN_BIT_FORMATS,  # noqa: F401
    FlowFormat,  # noqa: F401
)
from vsodpipe.flows.output.writers import (
    Entry,  # noqa: F401
    FlowWriter,  # noqa: F401
)
