# FORWARD
from vsodpipe.train.state import CheckpointedBlocks  # noqa: F401
