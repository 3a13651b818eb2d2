"""`vsodpipe.write_store`: the command `pack`, with Python arrays in place of files."""

import os
from dataclasses import fields
from functools import partial
from pathlib import Path
from typing import Any

from vsodpipe.cli import functions
from vsodpipe.datasets.engine_options import EngineOptions
from vsodpipe.errors import UsageError, unknown
from vsodpipe.pack import job
from vsodpipe.pack.options import PackOptions
from vsodpipe.pack.sources.memory.columns import Videos
from vsodpipe.pack.sources.memory.iterators import NamedVideos
from vsodpipe.store import hdf5_format
from vsodpipe.store.reader import Store

_KEYWORDS = (
    *("format", "size", "compression", "flow", "flow_error", "for_", "stage", "remove"),
    *(option.name for option in fields(EngineOptions)),
    *("direction", "occlusion", "no_occlusion", "stride", "cuts", "skip_bad", "dry_run"),
    *("cluster", "device", "data", "force", "quiet"),
)
"""The options of `pack` that are not about files."""


def write_store(
    out: str | os.PathLike[str],
    videos: Videos | NamedVideos | Store,
    *,
    size: int | str | tuple[int, int] | None = None,
    compression: str | None = None,
    engine: str | None = None,
    flow: str | None = None,
    force: bool = False,
    quiet: bool = False,
    manifest: bool = True,
    **options: Any,
) -> dict[str, Any]:
    """Write frames to a store, or add and update videos in a store that this function wrote.

    The store changes only once all frames are checked. They are read in the calling thread. An
    array is read once to detect changes, and again if it has to be written. An interrupted call
    resumes. Arrays of zarr, HDF5 and dask are read by chunk, with at most 256 MB for each key. A
    key replaces all its stored frames of that video. Hard cuts are detected, and clips do not cross
    them. If your videos have no cuts, pass `cuts="none"`.

    The frames of iterators are resized and compressed as they arrive, and wait in a temporary file
    beside a local store, or else in TMPDIR. After an error or Ctrl-C, their finished videos are
    written to a store in the folder `.set-aside`, and the message says how to add them.

    Args:
        out: The path or URL of a `.zarr` store, or the path of an `.h5` file.
        videos: A mapping, such as a dict or an open HDF5 file, from the name of each video to a
            mapping with `img` and any of the other keys below; or an iterable of (name, mapping).
            A value is an iterator of frames, or anything with a length and an index. For masks and
            maps, it can be a dict from frame number to array. A tensor may have its channels
            first, as in (T, C, H, W). `videos` can also be a `Store` that was set aside.

            - `img`: RGB (H, W, 3), as uint8 or as floats in 0..1.
            - `gt`, `ignore`: bool, or 0 and 1, (H, W). By default, `gt` is `object_ids > 0`.
              Pixels of `ignore` are background in both.
            - `object_ids`: integers (H, W), with 0 as the background. If some videos have them,
              the foreground of a video with only `gt` gets the ID 1.
            - `flow`: (u, v) to the next frame in pixels, (H, W, 2), for every frame. Of N frames,
              N - 1 flows are enough; the last frame then repeats the flow before it, and is False
              in `flow_valid`.
            - `flow_backward`, to the previous frame, and `occlusion`, like `gt`: only with `flow`.
              With N - 1 backward flows, the first frame repeats that of the second.
            - `time`: the seconds of each frame, ascending. They are kept as given, and not moved
              to start at 0.
            - `depth`: uint8 (H, W). `thermal`: uint8 (H, W, 3).
            - `KEY:ROLE`, such as `edge:mask`: a map of your own. The role `image` is like `img`,
              `mask` like `gt`, `labels` like `object_ids`, `scalar` like `depth`. `float`
              takes real numbers (H, W), and `float3` (H, W, 3).
        size: The stored size: a side, (height, width), "short:480", or "native" to keep that of
            the frames. By default, a new store has 384x384.
        compression: raw, lossless, jpeg, small or video; a new store is raw. See docs/stores.md.
        engine: A flow engine, such as "dis", that computes the flow of all videos of the store.
            No video may then have the key `flow`.
        flow: Whether flow is stored as "images", "vectors" or "both"; by default as in `pack`.
        force: Write the store anew, with only these videos.
        quiet: Print no progress.
        manifest: Also write `manifests/NAME.json` in the working folder, which lists the frames of
            the store `NAME.zarr`. With False, nothing but the store is written.
        **options: The other options of `vsodpipe.commands.pack` that are not about files, such as
            `direction`, `weights` and `remove`. `cluster` needs lazy readers that can be pickled.

    Returns:
        The dict that `vsodpipe.commands.pack` returns. Among its keys are `path` and `manifest`,
        and the store's numbers of `videos`, `frames` and `bytes`.

    Raises:
        VsodpipeError: If a value has another type, shape or range, or if `flow` is given together
            with an engine. The store then stays as it was.

    Examples:
        >>> import numpy as np
        >>> import vsodpipe as vp
        >>> frames = np.zeros((5, 48, 64, 3), np.uint8)
        >>> videos = {"cat": {"img": frames, "gt": {0: np.eye(48, 64)}}}
        >>> vp.write_store("lab_train.zarr", videos, engine="dis", size="native")["frames"]
        5
    """
    if not isinstance(out, (str, os.PathLike)) or not os.fspath(out):
        raise UsageError("out: expected the path or URL of a store, such as lab_train.zarr.")
    for keyword in sorted(options.keys() - set(_KEYWORDS)):
        raise unknown("keyword", keyword, _KEYWORDS)
    if not isinstance(manifest, bool):
        raise UsageError(f"manifest: expected True or False, got {manifest!r}.")
    named = {"size": size, "compression": compression, "engine": engine, "flow": flow}
    options |= {keyword: value for keyword, value in named.items() if value is not None}
    options |= {"force": force, "quiet": quiet}
    if os.fspath(out).endswith(hdf5_format.SUFFIXES):
        options.setdefault("format", "hdf5")
    # the source is a name that no dataset has
    values = functions.parse_call("pack", ["<arrays>"], {**options, "out": out})
    if values.get("data") is not None:
        values["data"] = Path(values["data"])
    names = (option.name for option in fields(PackOptions))
    chosen = PackOptions(**{name: values[name] for name in names if values.get(name) is not None})
    write = partial(job.write_arrays, chosen, videos, with_manifest=manifest)
    result: dict[str, Any] = functions.call_job("pack", write, values["quiet"])
    return result
