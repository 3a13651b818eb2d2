# FORWARD
from vsodpipe.pack.for_stage import make_settings_exact  # noqa: F401
