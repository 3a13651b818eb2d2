"""Convert the flow files of other programs to flow images at the size of their frames.

`convert_flow` converts one video, and reuses the result until a source file changes.
`fit_flow_images` does so for each video whose flow images have another size than its frames. The
`Change` that fixes the size is "crop" or "resize".
"""

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

from vsodpipe import record_files
from vsodpipe.datasets.given_flow import detect_format
from vsodpipe.errors import DataError
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.flow_options import FLOW_FORMATS, JPEG_QUALITY
from vsodpipe.flows.foreign import foreign_size, sparse_flow
from vsodpipe.flows.foreign.alignment import VideoFlow
from vsodpipe.flows.foreign.foreign_size import Change, Size
from vsodpipe.flows.records import record as flow_record
from vsodpipe.flows.records.record import FlowMetadata, FlowSettings
from vsodpipe.io import derived, images
from vsodpipe.io.fingerprints import compute_digests
from vsodpipe.runtime.background import map_in_threads
from vsodpipe.runtime.cores import THREAD_BYTES_PER_PIXEL, choose_threads
from vsodpipe.runtime.progress import Counter, Reporter


def choose_change(video: VideoFlow) -> Change | None:
    """Return whether to crop or resize the flow of a video, judged by its first file; or None."""
    name, file = next(iter(video.flows.items()))
    size = video.read_vectors(file).shape[:2] if video.read_vectors else images.image_size(file)
    return foreign_size.choose_change(size, images.image_size(video.frames[name]))


def has_other_size(flow_image: Path, frame: Path) -> bool:
    """Return whether the sizes differ; False for unreadable files, which later checks report."""
    with suppress(DataError):
        return images.image_size(flow_image) != images.image_size(frame)
    return False


def report_changes(dataset: str, changes: Collection[Change | None], reporter: Reporter) -> None:
    """Print a note for each kind of size change, crop or resize, that occurs in `changes`."""
    for change, note in foreign_size.NOTES.items():
        if change in changes:
            reporter.say(f"note: {dataset}: {note}")


def fit_flow_images(
    dataset: str, videos: Mapping[str, VideoFlow], reporter: Reporter
) -> dict[str, dict[str, Path]]:
    """Return video -> frame -> a cropped or resized copy, for flow images of another size."""
    changes = {name: choose_change(video) for name, video in videos.items()}
    changes = {name: change for name, change in changes.items() if change}
    if not changes:
        return {}
    report_changes(dataset, set(changes.values()), reporter)
    fitted_files = {}
    total = sum(len(videos[name].flows) for name in changes)
    with reporter.task(f"flow of {dataset}", total, "frame") as counter:
        for name in changes:
            flows = videos[name].flows
            frame, file = next(iter(flows.items()))
            size = images.image_size(videos[name].frames[frame])
            # Two txt lists may select different frames of a video, so each selection gets a
            # folder that is named by its hash.
            files = (f"{frame} {file.name}" for frame, file in flows.items())
            selection_hash = flow_record.hash_settings({"size": size, "files": [*files]})
            record_file = (
                file.parent / record_files.FITTED_FOLDER / selection_hash / record_files.FITTED_FLOW
            )
            fitted_files[name], _ = convert_flow(flows, size, record_file, counter, reporter.say)
    return fitted_files


def hash_flow_files(flows: Mapping[str, Path]) -> dict[str, str]:
    """Return the name of each file -> the hash of its content."""
    names = (file.name for file in flows.values())
    return dict(zip(names, compute_digests([*flows.values()]), strict=True))


def convert_flow(
    flows: Mapping[str, Path],
    size: Size,
    record_file: Path,
    counter: Counter,
    say: Callable[[str], None],
) -> tuple[dict[str, Path], FlowMetadata]:
    """Convert the flow files of one video to flow images, unless an earlier result is up to date.

    Args:
        flows: Frame name -> a vector file or a flow image.
        size: (height, width) of the frames.
        record_file: The record to write. The images go into its folder.
        counter: The progress bar, which advances per frame.
        say: Prints notes.

    Returns:
        Frame name -> the new flow image, and the metadata of the images.
    """
    vector_format = detect_format(next(iter(flows.values())))
    suffix = "jpg" if vector_format else "png"  # images are not compressed a second time
    settings: FlowSettings = {
        "version": 1,
        "engine": {"engine": "unknown"},
        "made_from": vector_format or "images",
    }
    if vector_format:
        settings["colour"] = "frame"
    settings["format"] = FLOW_FORMATS[suffix].description

    hash_sources = partial(hash_flow_files, flows)
    metadata: FlowMetadata = {
        **settings,
        "fingerprint": flow_record.hash_settings(settings),
        "source": hash_sources(),
    }
    flow_images = {name: record_file.with_name(f"{name}.{suffix}") for name in flows}

    def is_whole(_: derived.Record) -> bool:
        files = list(flow_images.values())
        return all(map(Path.is_file, files)) and images.image_size(files[0]) == size

    with derived.build_result(
        record_file,
        flow_record.make_derived_record(metadata, len(flows)),
        hash_sources,
        force=True,
        is_whole=is_whole,
        say=say,
    ) as draft:
        if draft is None:  # up to date; otherwise `draft` is a temporary folder to fill
            counter.advance(len(flows))
            return flow_images, metadata

        def convert_frame(name: str) -> None:
            (draft / flow_images[name].name).write_bytes(
                _encode_image(flows[name], vector_format, size)
            )

        threads = choose_threads(THREAD_BYTES_PER_PIXEL * size[0] * size[1])
        with map_in_threads(convert_frame, flows, threads) as converted:
            for _ in converted:
                counter.advance()
    return flow_images, metadata


def _encode_image(file: Path, vector_format: str, size: Size) -> bytes:
    """Return the flow image of `file` at `size`: a JPEG for vectors, and a PNG for an image."""
    if not vector_format:
        return images.encode_png(foreign_size.fit_flow(file, images.read_image(file), size))
    image = flow_to_picture(sparse_flow.read_fitted_flow(file, size)[0])
    return images.encode_jpeg(image, JPEG_QUALITY)
