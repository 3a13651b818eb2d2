"""The names of attributes, which are keys of samples, words of `--where` and paths in a store."""

import re
import unicodedata
from collections.abc import Collection

from vsodpipe import arrays

MAX_LENGTH = 64
"""Characters that are kept of a column's title."""
FLAG_PREFIX = "has_"
"""`has_NAME` says whether a video has a value for the attribute NAME."""

_SAMPLE_KEYS = (
    *("video", "frame", "size", "valid", "time", "flipped", "frame_index", "frame_names"),
    *("flow_valid", "flow_backward_valid", "flow_vectors", "flow_backward_vectors"),
)
_FRAME_COLUMNS = (
    *("dataset", "cut", "duplicate", "duplicate_of", "motion", "camera_motion", "object_motion"),
    *("warp_error", "brightness", "sharpness", "mask_area", "mask_jump"),
)
"""The columns of `stats`, which `--where` knows."""
_OTHER_WORDS = re.compile(r"ref_.*|p[0-9]+(_[0-9]+)?|and|or|not|True|False")


def clean_title(title: str) -> str:
    """Return the name for a column: `Patient_ID` for `Patient ID`. Empty if it has no letters."""
    words = re.findall(r"\w+", unicodedata.normalize("NFKC", title))
    name = "".join(c for c in "_".join(words) if f"_{c}".isidentifier())[:MAX_LENGTH].strip("_")
    return name if name.isidentifier() or not name else f"_{name}"


def name_flag(name: str) -> str:
    return FLAG_PREFIX + name


def find_conflict(name: str, other_names: Collection[str]) -> str | None:
    """Return why an attribute cannot have this name beside others; None if it can."""
    if name in _FRAME_COLUMNS or _OTHER_WORDS.fullmatch(name):
        return "is a word of --where" if not name.startswith("ref_") else "is a key of samples"
    stem = name.removeprefix(FLAG_PREFIX)
    if name.casefold() == "video" or name in _SAMPLE_KEYS or stem in arrays.TABLE:
        return "is a key of samples"
    folded = name.casefold()
    for other in other_names:  # macOS and Windows would give them one folder
        if folded in (other.casefold(), name_flag(other).casefold()):
            return f"is taken by the column {other}"
        if name_flag(folded) == other.casefold():
            return f"needs the name of the column {other}"
    return None


def propose_name(name: str) -> str:
    return f"video_{name}"
