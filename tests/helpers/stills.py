"""Frames of videos as still images, as in DUTS."""

from dataclasses import replace

from vsodpipe.manifest.schema import Split, Video


def as_stills(split: Split, *, zero_flow: bool = False) -> Split:
    """Return every frame as its own video, without flow or with its files as zero flow."""
    videos = [
        Video(
            name=f"{video.name}-{frame.name}",
            size=video.size,
            frames=(frame if zero_flow else replace(frame, flow=None),),
        )
        for video in split.videos
        for frame in video.frames
    ]
    flow = {**(split.flow or {}), "tail": "zero"} if zero_flow else None
    return split.model_copy(update={"flow": flow, "videos": tuple(videos)})
