"""Find the files from which `adoption` has rendered the flow images of a video.

The record in FLOW_COLOUR names these files, and the images there name their frames. So vectors and
images belong to the same frames, and no pixel is compared again.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from vsodpipe.arrays import TABLE, VECTOR_ARRAYS
from vsodpipe.datasets import given_flow
from vsodpipe.datasets.catalogue import VideoFiles
from vsodpipe.datasets.naming import folders
from vsodpipe.datasets.pairing import frame_pairing
from vsodpipe.flows.foreign import adoption, alignment, foreign_size, vector_check
from vsodpipe.flows.foreign.vector_files import read_vectors
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io import images
from vsodpipe.io.fingerprints import compute_digests
from vsodpipe.runtime.progress import Reporter

FilesByFrame = dict[str, Path]


@dataclass(frozen=True)
class ConvertedFlow:
    """The flow files of another program for one video, and their flow images."""

    record: flow_record.FlowMetadata
    originals: FilesByFrame
    flow_images: FilesByFrame

    @property
    def has_vectors(self) -> bool:
        return self.record.get("made_from") != "images"

    def is_outdated(self) -> bool:
        """Return whether an original has changed since its image was rendered."""
        files = list(self.originals.values())
        return compute_digests(files) != [self.record["source"][file.name] for file in files]


def find_converted_flow(image_folder: Path) -> ConvertedFlow | None:
    """Return the flow behind a folder of converted images; None if its originals are gone."""
    suffix = adoption.CONVERTED_SUFFIX
    base = next((f for f in (image_folder, *image_folder.parents) if f.name.endswith(suffix)), None)
    record = flow_record.read_metadata(image_folder) if base else None
    if base is None or record is None:
        return None
    flow_images = {file.stem: file for file in folders.list_images(image_folder)}
    names = sorted(record["source"], key=images.natural_key)
    if len(names) != len(flow_images):
        return None
    frames = [Path(name).stem for name in names]
    if set(frames) != flow_images.keys():  # they were matched by number, or moved by a frame
        frames = sorted(flow_images, key=images.natural_key)
    usual_base = base.with_name(base.name.removesuffix(suffix))
    for flow_base in (usual_base, *folders.list_other_flow_folders(base.parent)):
        # still images and the videos of a flat dataset share one folder
        for folder in (flow_base / image_folder.relative_to(base), flow_base):
            files = [folder / name for name in names]
            if all(map(Path.is_file, files)):
                return ConvertedFlow(record, dict(zip(frames, files, strict=True)), flow_images)
    return None


def find_video_flow(video: VideoFiles) -> ConvertedFlow | None:
    """Return the converted flow of a video, unless that of an engine has replaced it."""
    if folders.locate_flow_record(video.flow_folder, video.name).is_file():
        return None
    return find_converted_flow(video.flow_beside(adoption.CONVERTED_SUFFIX))


def find_further_files(videos: Sequence[VideoFiles], key: str) -> dict[str, FilesByFrame]:
    """Return video -> each frame's file of the given `flow_backward` or `occlusion`, if any.

    Raises DataError if only some frames have one.
    """
    suffix = given_flow.FOLDER_SUFFIXES[key]
    beside = [replace(v, flow_base=Path(f"{v.flow_base}{suffix}")) for v in videos]
    found = adoption.collect_files_by_video(
        [video for video in beside if not folders.has_record(video.flow_folder)]
    )
    if key == "flow_backward":  # a store has no images of it
        found = {name: files for name, files in found.items() if given_flow.detect_format(files[0])}
    files_by_video = {}
    for video in videos if found else ():
        names = [frame.name for frame in video.frames]
        files = found.get(video.name, [])
        matched = {file.stem: file for file in files}
        if not matched.keys() <= set(names):
            matched = frame_pairing.match_files(names, files).require_one_per_frame()
        completed = given_flow.complete_files(key, video.name, names, matched)
        files_by_video[video.name] = dict(zip(names, completed, strict=True))
    return files_by_video


def find_unpacked_files(video: VideoFiles) -> dict[str, FilesByFrame]:
    """Return array -> each frame's file, for given vectors and occlusion that `unpack` wrote."""
    files = {}
    for key in given_flow.KEYS:
        folder = video.flow_beside(TABLE[key].folder.removeprefix("FLOW"))
        is_vectors = key in VECTOR_ARRAYS
        if is_vectors and not flow_record.is_given(flow_record.read_metadata(folder)):
            continue
        if found := {file.stem: file for file in folder.glob("*.flo" if is_vectors else "*.png")}:
            files[key] = found
    return files if "flow" in files else {}


def check_backward_flow(dataset: str, videos: Sequence[VideoFiles], reporter: Reporter) -> None:
    """Raise DataError for given backward flow that cannot be read, or does not fit its frames."""
    files = find_further_files(videos, "flow_backward")
    reversed_videos = []
    for video in videos if files else ():
        size = images.image_size(video.frames[0].img)
        for file in files[video.name].values():
            foreign_size.fit_flow(file, read_vectors(file), size)
        frames = {frame.name: frame.img for frame in reversed(video.frames)}
        reversed_videos.append(alignment.VideoFlow(frames, files[video.name], read_vectors))
    pairs = alignment.sample_pairs(reversed_videos)
    vector_check.check_vectors(dataset, pairs, reporter, "flow_backward")


def index_flow_images(videos: Sequence[VideoFiles]) -> Mapping[str, FilesByFrame]:
    """Return video -> each frame's flow image of another program, to compare it with a store.

    Nothing is rendered or aligned. Outdated images are represented by their originals, so that they
    count as changed, and videos whose pairing only the pixels could tell are left out.
    """
    videos = [video for video in videos if video.frames and video.frames[0].flow is None]
    foreign_files = adoption.collect_files_by_video(videos)
    images_by_video = {}
    for video in videos:
        names = [frame.name for frame in video.frames]
        files = {file.stem: file for file in foreign_files.get(video.name, ())}
        if flow := find_video_flow(video):
            files = flow.originals if flow.is_outdated() else flow.flow_images
        elif files.keys() not in ({*names}, {*names[:-1]}):
            continue
        images_by_video[video.name] = adoption.fill_end_frame(names, files)
    return images_by_video
