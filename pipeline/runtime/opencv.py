"""The OpenCV that is imported. Several packages provide `cv2`, and the last one installed wins."""

import re
from collections.abc import Iterator
from contextlib import contextmanager

OLDEST = (4, 13)
"""The first version with lookup tables of 16 bits."""


def find_fault() -> str:
    """Return what is wrong with the imported OpenCV, and the remedy; empty if nothing is."""
    import cv2

    if tuple(map(int, re.findall(r"\d+", cv2.__version__)[:2])) >= OLDEST:
        return ""
    return (
        f"OpenCV {cv2.__version__} has replaced the version that vsodpipe needs, "
        f"{OLDEST[0]}.{OLDEST[1]} or later. Upgrade the package that brought it, such as "
        "opencv-python, or run: pip install --force-reinstall --no-deps opencv-python-headless"
    )


@contextmanager
def use_one_thread() -> Iterator[None]:
    """Limit OpenCV to one thread during the block, in the whole process."""
    import cv2

    threads = cv2.getNumThreads()
    if threads == 1:  # setting it while other threads compute is not safe
        yield
        return
    cv2.setNumThreads(1)
    try:
        yield
    finally:
        cv2.setNumThreads(threads)
