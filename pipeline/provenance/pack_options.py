# FORWARD
from vsodpipe.pack.options import PackOptions  # noqa: F401
