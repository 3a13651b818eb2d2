# FORWARD
from vsodpipe.train.job import train  # noqa: F401
