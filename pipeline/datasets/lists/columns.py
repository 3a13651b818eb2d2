"""Decide which column of a list of frames has the images, the masks and the flow.

`parse_header` reads a header row. Without a header, `infer_kinds` goes by folder names and by the
pixels of a few files. A kind is `img`, `gt`, `flow` or a map; an ignored column has an empty kind.
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import permutations
from pathlib import Path
from typing import Literal

import cv2
import numpy as np

from vsodpipe.datasets.masks.mask_values import MAX_MASK_COLOURS, NOISE_LEVELS
from vsodpipe.datasets.naming import folders
from vsodpipe.errors import DataError
from vsodpipe.io import images
from vsodpipe.runtime.progress import Reporter

Content = Literal["colour images", "grey images", "masks", "edge maps", "flow images", ""]
"""What files look like; empty if they are blank or cannot be read."""

USUAL_ORDER = ("img", "gt", "flow")
"""The columns of a list, unless something says otherwise."""
MAX_COLUMNS = 6
"""Columns with files that a list without a header may have."""
MIN_TYPICAL_SHARE = 0.9
"""Share of the pixels that must have the colours of flow, or the two levels of a mask."""
MIN_FLOW_COLOURS = 8
"""An image with fewer colours is a mask, even if they are all on the colour wheel of flow."""
MIN_FLOW_LEVEL = 230
"""On that wheel one channel is always 255, which compression can lower to this."""
MAX_EDGE_INTERIOR = 0.1
"""Share of the foreground of an edge map that may be over a pixel away from its background."""
_SAMPLED_SIDE = 128
"""Pixels along the shorter side of an image that suffice to tell its colours."""
_KIND_OF_CONTENT = {
    "colour images": "img",
    "grey images": "img",
    "masks": "gt",
    "flow images": "flow",
}


def parse_header(cells: Sequence[str]) -> list[str]:
    """Return the kind that each cell of a header names, such as img for `image_path`."""
    words = (re.sub(r"_?(path|file|name)s?$", "", cell.lower()) for cell in cells)
    return [folders.KIND_OF.get(word, "") for word in words]


def infer_kinds(samples: dict[int, list[str]], file: Path, reporter: Reporter) -> dict[str, int]:
    """Guess what each column holds, and return a dict such as `{"img": 0, "gt": 1}`.

    A folder name such as GT decides. The other columns have the usual order, unless their pixels
    fit another order better. Raises DataError if a column of flow has masks or edges.

    Args:
        samples: Column index -> a few files of that column.
        file: The list, for messages.
        reporter: Is told of ignored columns, doubtful flow and an unusual order.
    """
    folder_kinds = _guess_kinds_from_folders(list(samples.values()))
    contents = [_classify_files(files) for files in samples.values()]

    def count_fits(kinds: Sequence[str]) -> int:
        """Count the columns whose pixels agree with this order of kinds."""
        return sum(_KIND_OF_CONTENT.get(c) == k for c, k in zip(contents, kinds, strict=True))

    columns = {}
    best_order = max(_list_orders(folder_kinds), key=count_fits)
    for column, kind, folder_kind, content in zip(
        samples, best_order, folder_kinds, contents, strict=True
    ):
        is_doubtful_flow = kind == "flow" and content not in ("flow images", "")
        # other programs give flow other colours
        may_be_flow = content == "colour images" and column == USUAL_ORDER.index("flow")
        if not kind or (is_doubtful_flow and not folder_kind and not may_be_flow):
            if samples[column]:
                reporter.warn(
                    f"{file}: column {column + 1} is ignored: it has {content or 'files'}, such "
                    f"as {samples[column][0]}. To use it, name the columns in a first row, as in "
                    "`img gt flow depth`."
                )
            continue
        columns[kind] = column
        if is_doubtful_flow and (not folder_kind or content in ("masks", "edge maps")):
            doubt = (
                f"{file}: column {column + 1} is in the place of flow, but looks like {content}, "
                f"such as {samples[column][0]}. Name the columns in a first row, as in "
                "`img gt flow`; `other` ignores one."
            )
            if content != "colour images":
                raise DataError(doubt)
            reporter.warn(doubt)
    used_kinds = [kind for kind, column in columns.items() if samples[column]]
    usual_columns = dict(zip(USUAL_ORDER, samples, strict=False))
    if any(usual_columns.get(kind) != columns[kind] for kind in used_kinds):
        order = ", ".join(f"{kind} in column {columns[kind] + 1}" for kind in used_kinds)
        reporter.say(f"note: {file}: by its folders and files, it has {order}")
    return columns


def _guess_kinds_from_folders(samples: Sequence[Sequence[str]]) -> list[str]:
    """Return the kind that each column's folders are named after; empty if none or not unique."""
    paths = [files[0].lower().split("/")[:-1] if files else [] for files in samples]
    # Folders that occur in the paths of all columns say nothing about a single column.
    shared_folders = Counter(next(filter(None, paths)))
    for parts in filter(None, paths):
        shared_folders &= Counter(parts)
    kinds = []
    for parts in paths:
        distinct_folders = list(Counter(parts) - shared_folders)
        named_kinds = [
            folders.KIND_OF[name] for name in distinct_folders if folders.KIND_OF.get(name)
        ]
        if any(map(folders.is_flow_name, distinct_folders)):
            kinds.append("flow")
        else:
            kinds.append(named_kinds[-1] if named_kinds else "")  # the innermost folder decides
    kinds = [kind if kinds.count(kind) == 1 else "" for kind in kinds]
    # The folder names are misleading if they leave no column for the images.
    may_have_frames = any(p and kind in ("img", "") for p, kind in zip(paths, kinds, strict=True))
    return kinds if may_have_frames else [""] * len(kinds)


def _list_orders(folder_kinds: Sequence[str]) -> Iterator[list[str]]:
    """Yield all ways to fill the empty entries of `folder_kinds`, the usual order first."""
    free_kinds = [kind for kind in USUAL_ORDER if kind not in folder_kinds]
    open_count = folder_kinds.count("")
    free_kinds += [""] * (open_count - len(free_kinds))  # surplus columns are ignored
    for order in dict.fromkeys(permutations(free_kinds, open_count)):
        fillers = iter(order)
        kinds = [kind or next(fillers) for kind in folder_kinds]
        if "img" in kinds:
            yield kinds


def _classify_files(files: Sequence[str]) -> Content:
    """Return what most of the files look like; empty if none can be classified."""
    votes = Counter(content for file in files if (content := _classify_image(file)))
    return votes.most_common(1)[0][0] if votes else ""


def _classify_image(file: str) -> Content:
    """Guess from its colours what an image shows; empty if it is blank or unreadable."""
    try:
        image = images.read_image(Path(file))
    except DataError:  # reported where its pixels are needed
        return ""
    step = max(1, min(image.shape[:2]) // _SAMPLED_SIDE)
    pixels = image[::step, ::step].reshape(-1, 3).astype(np.int32)
    colour_count = len(np.unique(pixels @ [2**16, 2**8, 1]))  # RGB as one integer
    if colour_count == 1:
        return ""
    brightest = pixels.max(1)
    darkest = pixels.min(1)
    has_colour = (brightest - darkest).max() > NOISE_LEVELS
    if has_colour:
        # In flow images, even the pixels that are not white have one channel near 255.
        is_on_wheel = brightest[darkest < 255 - NOISE_LEVELS] >= MIN_FLOW_LEVEL
        if colour_count >= MIN_FLOW_COLOURS and is_on_wheel.mean() >= MIN_TYPICAL_SHARE:
            return "flow images"
        if colour_count > MAX_MASK_COLOURS:
            return "colour images"
        return "masks" if brightest.min() < MIN_FLOW_LEVEL else ""  # or synthetic flow
    if brightest.min() >= MIN_FLOW_LEVEL:  # flow without motion, or an empty mask
        return ""
    # In a mask, most pixels are close to the lowest or the highest grey level.
    distances = np.minimum(brightest - brightest.min(), brightest.max() - brightest)
    if colour_count > MAX_MASK_COLOURS and (distances <= NOISE_LEVELS).mean() < MIN_TYPICAL_SHARE:
        return "grey images"
    # Edges are thin, so erosion removes most of them.
    foreground = (image[..., 0] > brightest.max() // 2).astype(np.uint8)
    interior = cv2.erode(foreground, np.ones((3, 3), np.uint8))
    return "edge maps" if interior.sum() < MAX_EDGE_INTERIOR * foreground.sum() else "masks"
