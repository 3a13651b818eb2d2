"""Settings of the server. All paths are absolute."""

import re
import secrets
from dataclasses import dataclass, field
from pathlib import Path

from vsodpipe import errors, record_files

VIDEOS = "videos"
MASKS = "masks"
"""The two folders of each dataset in `record_files.SOURCES_FOLDER`."""
INPUTS = "+inputs"
"""The folder there with the files that `--server` has sent; no dataset can have this name."""
PREDICTED = "+predicted"
"""The folder there with the uploaded videos of predictions."""


@dataclass(frozen=True)
class Settings:
    """Folders, limits and token of a server."""

    data: Path
    runs: Path
    manifests: Path
    host: str = "127.0.0.1"
    port: int = 8765
    token: str = field(default_factory=secrets.token_hex, repr=False)
    cluster: str | None = None
    """Cluster for jobs that support --cluster."""
    watch: Path | None = None
    engine: str = "raft_large"
    """Flow engine for videos in `watch`."""
    jobs: int = 2
    """Jobs that run at once."""
    upload_bytes: int = 64 * 2**30
    """Size limit of an upload."""
    body_bytes: int = 2**20
    """Size limit of other requests."""
    in_flight: int = 128
    """Concurrent requests; event streams and requests without the token are counted separately."""
    followers: int = 1000
    """Concurrent event streams."""

    @property
    def state(self) -> Path:
        """Folder for the queue, logs and unfinished uploads."""
        return self.data / record_files.SERVICE_FOLDER

    @property
    def sources(self) -> Path:
        """Folder with the uploaded videos and masks of each dataset."""
        return self.data / record_files.SOURCES_FOLDER

    @property
    def inputs(self) -> Path:
        """Folder with the copies of the clients' local files."""
        return self.sources / INPUTS

    @property
    def predicted(self) -> Path:
        """Folder with the video of each upload for a prediction."""
        return self.sources / PREDICTED

    def hide_paths(self, text: str) -> str:
        """Return a message with the server's paths as requests name them, such as `runs/a`."""
        text = re.sub(_build_pattern(f"{self.state}/uploads/") + r"[0-9a-f]{32}[/\\]", "", text)
        videos = _build_pattern(f"{self.predicted}/")
        text = re.sub(videos + r"[0-9a-f]{32}[/\\]", "", text)
        folders = [self.data, self.runs, self.manifests, *([self.watch] if self.watch else [])]
        names = {
            form.as_posix(): folder.name
            for folder in folders
            for form in (folder, folder.resolve())
        }
        names.setdefault(Path.home().as_posix(), "~")  # where weights are cached
        names.pop("/", None)
        paths = "|".join(map(_build_pattern, sorted(names, key=len, reverse=True)))
        text = re.sub(
            rf"(?<![\w./-])(?:{paths})(?![\w-]|\.\w)",
            lambda path: names[errors.use_slashes(path[0])],
            text,
        )
        # The rest of such a path is that of the file on the client.
        copies = f"{self.data.name}/{record_files.SOURCES_FOLDER}/{INPUTS}/"
        return re.sub(_build_pattern(copies) + r"[\w.-]+", "", text)


def _build_pattern(path: str) -> str:
    """Return the regular expression for `path`; on Windows, messages have it with either slash."""
    separator = r"[/\\]" if errors.IS_WINDOWS else "/"
    return separator.join(map(re.escape, errors.use_slashes(path).split("/")))
