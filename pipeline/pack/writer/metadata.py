# FORWARD
from vsodpipe.pack.transaction.commit import _hash_content  # noqa: F401
