"""Unpacking a store to files: VIDEO/RGB, GT, FLOW and so on, as `vsodpipe manifest` reads them."""

import math
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from vsodpipe import record_files
from vsodpipe.arrays import SOFT_MASKS, STEPS, TABLE, VECTOR_ARRAYS, get_array, sort_names
from vsodpipe.datasets import array_files, catalogue
from vsodpipe.datasets.attributes import dataset_file
from vsodpipe.datasets.card import find_card
from vsodpipe.datasets.importing import frame_times
from vsodpipe.flows.files import write_flo
from vsodpipe.flows.flow_options import FLOW_FORMATS
from vsodpipe.flows.records import record as flow_record
from vsodpipe.flows.records.record import FlowAtCuts
from vsodpipe.io import derived, inventory
from vsodpipe.io.files import write_bytes
from vsodpipe.io.set_aside import FileKeeper, Reason
from vsodpipe.manifest import inheritance
from vsodpipe.runtime.background import map_in_threads
from vsodpipe.runtime.cores import THREAD_BYTES_PER_PIXEL, choose_threads
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.frame_facts import FrameFacts
from vsodpipe.store.reader import Store
from vsodpipe.store.shards import JPEG_SETTINGS

_UNKNOWN = FlowAtCuts()


def unpack(
    store: Store,
    out: Path,
    reporter: Reporter,
    *,
    force: bool = False,
    at_cuts: FlowAtCuts = _UNKNOWN,
    details: Mapping[str, Any] | None = None,
) -> Path:
    """Write the files of `store` below `out`; return the folder of the dataset.

    Images become PNG, or stay JPEG if stored so; labels get a palette, and floats become TIFF.
    Flow vectors become `.flo`, and flow images if the store has none.
    The folder appears complete or not at all, and is kept if it came from the same
    store. Raises DataError if it holds anything else, unless that came from another store and
    `force` is set. The record of each video's flow gets its part of `at_cuts`, and that of the
    folder gets the `details`.
    """
    target = out / store.dataset
    card_match = find_card(store.dataset, catalogue.cards_root(str(out)))
    stills = card_match is not None and card_match[0].kind == "image"
    record = derived.Record(
        "vsodpipe unpack", {}, {"store": store.fingerprint}, {**(details or {})}
    )
    with derived.build_result(
        target / record_files.UNPACKED_STORE,
        record,
        lambda: {"store": Store(store.url).fingerprint},
        force=force,
        chosen=True,
        say=reporter.say,
    ) as folder:
        if folder is None:
            reporter.say(f"{target}: already exists, from the same store")
            if not stills:
                _update_times(store, target)  # which the fingerprint of the store leaves out
            _update_attributes(store, target, reporter)
            return target
        rendered = ["flow_picture"] if store.name_source("flow_picture") == "flow" else []
        with_cuts = set(at_cuts.videos)
        with reporter.task(f"unpack {store.dataset}", len(store), "frame") as counter:
            for video, name in enumerate(store.videos):
                video_cuts = FlowAtCuts(at_cuts.stops_at_cuts, (name,) if name in with_cuts else ())
                for key in sort_names({*store.arrays, *rendered} - {SOFT_MASKS}):
                    subfolder = get_array(key).folder
                    array_folder = folder / name / subfolder
                    if stills:  # all images in one folder, but a flow folder for each
                        array_folder = folder / subfolder / (name if _is_flow(key) else "")
                    _write_frames(store, video, key, array_folder, video_cuts)
                counter.advance(len(store.frames(video)))
        _write_records(store, folder, stills)
        dataset_file.write_folder(folder, store.read_attribute_table(), store.videos)
        if not stills:
            _update_times(store, folder)
            # Times that were added later are in no inventory, and would stay as files of the user.
            for file in target.glob(f"*/{record_files.INHERITED}"):
                file.unlink()
    return target


def _is_flow(key: str) -> bool:
    return get_array(key).origin == "engine" and not get_array(key).role.is_discrete


def _write_records(store: Store, folder: Path, stills: bool) -> None:
    """Write beside the frames what they do not show: cuts, split, selections and extents."""
    part = inheritance.read_part(store.metadata, store.url)
    by_name = catalogue.get_group_and_split(catalogue.load_cards(folder.parent), store.dataset)[1]
    packed_as = store.metadata.get("split")
    side = packed_as if by_name is None and packed_as in ("val", "test") else None
    for video, name in enumerate([""] if stills else store.videos):
        frames = store.frames(video)
        extent = part.find_extent(name, partial(store.frames, video))
        record = inheritance.FolderRecord(
            split=side,
            selections=part.selections,
            cuts=tuple(frames[cut] for cut in store.cuts(video)),
            ends=part.ends.get(name),
            inner_ends=part.inner_ends.get(name, ()),
            extent=extent if extent.is_segment else None,
        )
        if text := record.dump():
            write_bytes(folder / name / TABLE["img"].folder / record_files.INHERITED, text.encode())


def _update_times(store: Store, folder: Path) -> None:
    """Give the folder of each video the times that the store has for it, or none."""
    for video, name in enumerate(store.videos):
        times = np.frombuffer(FrameFacts.from_store(store, video).times, np.float64).tolist()
        time_by_stem = dict(zip(store.frames(video), times, strict=False))
        file = folder / name / record_files.INHERITED
        old = inheritance.read_folder_record(file.parent)
        if not file.parent.is_dir() or old.times == time_by_stem:
            continue
        if times:
            digests = old.digests or frame_times.digest_frames(file.parent / TABLE["img"].folder)
            record = inheritance.FolderRecord(times=time_by_stem, digests=digests)
            write_bytes(file, record.dump().encode())
        else:
            file.unlink()


def _update_attributes(store: Store, folder: Path, reporter: Reporter) -> None:
    """Give a dataset the present attributes of its store, if that has any."""
    file = folder / record_files.ATTRIBUTES
    table = store.read_attribute_table()
    data = dataset_file.encode_table(table, store.videos)
    if table and not (file.is_file() and file.read_bytes() == data):
        with FileKeeper(folder, reporter) as keeper:
            keeper.set_aside([file] if file.is_file() else [], Reason.EDITED)
            write_bytes(file, data)


def _write_frames(store: Store, video: int, key: str, folder: Path, at_cuts: FlowAtCuts) -> None:
    """Write the frames that a video has in array `key`."""
    start = int(store.offsets[video])
    names = store.frames(video)
    frames = np.flatnonzero(store.has(key)[start : start + len(names)]).tolist()
    if not frames:
        return
    folder.mkdir(parents=True, exist_ok=True)
    is_jpeg = store.codec(key) in JPEG_SETTINGS

    def write_frame(frame: int) -> None:
        file = folder / names[frame]
        if is_jpeg:
            Path(f"{file}.jpg").write_bytes(store.chunk(start + frame, key) or b"")
            return
        is_soft = key == "gt" and store.has(SOFT_MASKS)[start + frame]
        name = SOFT_MASKS if is_soft else key
        array = store.read(video, frame, name)
        if key in VECTOR_ARRAYS:
            flow = array.transpose(1, 2, 0) / np.float32(STEPS)
            write_flo(Path(f"{file}.flo"), flow.astype(np.float32))
        else:
            suffix, data = array_files.encode_array(get_array(name), array)
            Path(f"{file}{suffix}").write_bytes(data)

    threads = choose_threads(THREAD_BYTES_PER_PIXEL * math.prod(store.stored_size(start)))
    with map_in_threads(write_frame, frames, threads) as written:
        for _ in written:
            pass
    _write_flow_metadata(store, key, folder, is_jpeg, at_cuts)


def _write_flow_metadata(
    store: Store, key: str, folder: Path, is_jpeg: bool, at_cuts: FlowAtCuts
) -> None:
    """Write `flow.json` if array `key` is flow and the store knows how it was computed."""
    vectors = store.metadata["flow_vectors"]["record"]
    records = {
        "flow": vectors,
        "flow_backward": vectors and {**vectors, "direction": "backward"},
        "flow_picture": store.metadata.get("flow"),
    }
    record = records.get(key)
    if record is not None:
        form = "flo" if key in VECTOR_ARRAYS else "jpg" if is_jpeg else "png"
        settings = {k: v for k, v in record.items() if k != "fingerprint"}
        if key not in store.arrays:
            settings.setdefault("colour", "frame")
        settings |= {"format": FLOW_FORMATS[form].description, "store": store.fingerprint}
        note = flow_record.make_derived_record(flow_record.add_fingerprint(settings))
        note.made.update(at_cuts.to_record_entry())
        note.made[inventory.KEY] = inventory.FileInventory.take(
            inventory.index_files(folder)
        ).dump()
        (folder / record_files.FLOW).write_bytes(note.dump())
