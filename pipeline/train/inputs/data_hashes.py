# FORWARD
from vsodpipe.train.run_provenance import (
    Encoder,  # noqa: F401
    build_hash_entries,  # noqa: F401
    has_same_data,  # noqa: F401
    hash_contents,  # noqa: F401
    hash_manifest_entries,  # noqa: F401
)
