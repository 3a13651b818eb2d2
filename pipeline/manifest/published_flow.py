"""Use the flow images that come with a txt list, or with the folder layout of published code.

The entry point is `attach_published_flow`. N frames have only N - 1 flows; `tail` in the flow
metadata says what the remaining frame gets.
"""

import posixpath
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from vsodpipe.errors import DataError, counted
from vsodpipe.flows.foreign import adoption, alignment, conversion
from vsodpipe.flows.records import record as flow_record
from vsodpipe.manifest.dataset_entry import DatasetFiles
from vsodpipe.runtime.progress import Reporter


def attach_published_flow(
    dataset: DatasetFiles, root: Path, default_metadata: Mapping[str, Any], reporter: Reporter
) -> DatasetFiles:
    """Return `dataset` with its existing flow images paired with frames, and with their metadata.

    Args:
        dataset: The files of a txt list or a published layout. If a video has N - 1 flows for N
            frames, one frame reuses the nearest flow.
        root: The folder that the paths are relative to.
        default_metadata: Used where no flow.json lies beside the images or their link targets.
        reporter: Receives notes.

    Raises DataError if some frames lack flow, unless the dataset comes from a txt list.
    """
    flow_by_folder = {posixpath.dirname(path): path for path in dataset.paths("flow")}
    if not flow_by_folder:
        return dataset
    adapted_flows = _adapt_foreign_flow(dataset, root, reporter)
    videos = {}
    filled_videos = {}
    filled_count = 0
    for video, files in dataset.videos.items():
        flow = adapted_flows.get(video, files.get("flow", {}))
        filled_flow = adoption.fill_end_frame([*files["img"]], flow)
        missing = [path for frame, path in files["img"].items() if frame not in filled_flow]
        if missing and not dataset.listed:
            raise DataError(
                f"{root}: {dataset.name}/{video}: {counted(len(missing), 'frame', 'have')} no "
                f"flow (first: {missing[0]}). Add it, or remove all flow."
            )
        filled_count += len(filled_flow) > len(flow)
        videos[video] = {**files, "flow": flow} if flow else files
        filled_videos[video] = {**files, "flow": filled_flow}
    fallback_metadata = dict(default_metadata)
    if filled_count:
        fallback_metadata["tail"] = "repeat"
    metadata_by_folder = {
        folder: flow_record.read_metadata_of_image(root / path) or fallback_metadata
        for folder, path in flow_by_folder.items()
    }
    metadata = flow_record.get_common_metadata(dataset.name, metadata_by_folder, root)
    if filled_count and metadata and metadata.get("tail") == "repeat":
        report_repeated_flow(dataset.name, filled_count, reporter)
        videos = filled_videos
    return replace(dataset, videos=videos, flow=metadata)


def _adapt_foreign_flow(
    dataset: DatasetFiles, root: Path, reporter: Reporter
) -> dict[str, dict[str, str]]:
    """Pair flow from other tools (without a flow.json) with the frames, and resize it to fit.

    Returns:
        Video -> frame -> path of the flow image, relative to `root`.
    """
    videos = {}
    for name, files in dataset.videos.items():
        first_frame, first_flow = next(iter(files.get("flow", {}).items()), ("", ""))
        if not first_flow:
            continue
        # A list may have millions of rows, which need not become paths.
        if dataset.listed and not conversion.has_other_size(
            root / first_flow, root / files["img"][first_frame]
        ):
            continue
        if flow_record.read_metadata_of_image(root / first_flow) is None:
            frames = {frame: root / path for frame, path in files.get("img", {}).items()}
            flows = {frame: root / path for frame, path in files["flow"].items()}
            videos[name] = alignment.VideoFlow(frames, flows)
    adapted = {}
    if not dataset.listed:  # in a list, the user has paired flow and frames
        adapted = alignment.align_flow_files(dataset.name, videos, reporter)
        videos = {name: replace(videos[name], flows=flows) for name, flows in adapted.items()}
    adapted |= conversion.fit_flow_images(dataset.name, videos, reporter)
    return {
        name: {frame: file.relative_to(root).as_posix() for frame, file in flows.items()}
        for name, flows in adapted.items()
    }


def report_repeated_flow(dataset: str, video_count: int, reporter: Reporter) -> None:
    """Tell the user that `video_count` videos lack the flow of one end frame."""
    reporter.say(
        f"note: {dataset}: N - 1 flows for N frames in {counted(video_count, 'video')}; one frame "
        "reuses the nearest flow"
    )
