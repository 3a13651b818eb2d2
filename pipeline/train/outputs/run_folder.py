# FORWARD
from vsodpipe.train.run_folder import (
    OtherDataError,  # noqa: F401
    check_new,  # noqa: F401
    check_recipe,  # noqa: F401
    lock_run_folder,  # noqa: F401
    read_saved_stages,  # noqa: F401
    record_accumulate,  # noqa: F401
    remove_unless_started,  # noqa: F401
    truncate_events,  # noqa: F401
    write_metadata,  # noqa: F401
)
