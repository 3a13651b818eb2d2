"""Uploaded videos stay as long as a prediction names them, so that it can be repeated."""

from pathlib import Path

from vsodpipe.io.links import share_file
from vsodpipe.service.server.settings import Settings


def keep_video(upload: Path, settings: Settings) -> str:
    """Keep the file of a complete upload; return the name by which a job reads it."""
    video = settings.predicted / upload.parent.name / upload.name
    if not video.exists():  # the id of an upload with a checksum recurs
        video.parent.mkdir(parents=True, exist_ok=True)
        share_file(upload, video)
    return video.relative_to(settings.data).as_posix()
