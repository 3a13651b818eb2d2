"""Keeping the passwords and signatures of URLs out of a store and its journal.

Videos are recorded with redacted URLs. When a job reads them back, `Credentials` inserts the
secrets from the job's own arguments. So a video keeps its identity when its URL is signed anew.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.provenance.records.scanned import ScannedVideo, compress, inflate
from vsodpipe.redaction import redact


class Credentials:
    """The secrets in the URLs of the listed `videos` and of their masks."""

    def __init__(self, videos: Sequence[FoundVideo]) -> None:
        urls = [video.url for video in videos]
        urls += (video.masks.folder or video.masks.source for video in videos if video.masks)
        self._url_by_redacted = {redact(url): url for url in urls if "://" in url}
        origins = dict.fromkeys(map(_get_origin, self._url_by_redacted.values()))
        self._origin_by_redacted = {redact(origin): origin for origin in origins if "@" in origin}
        self._has_secrets = any(
            redacted_url != url for redacted_url, url in self._url_by_redacted.items()
        )

    def restore_url(self, url: str) -> str:
        """Return a stored `url` as this job has it, or with this job's password for its server."""
        redacted_url = redact(url)
        if redacted_url in self._url_by_redacted:
            return self._url_by_redacted[redacted_url]
        origin = _get_origin(redacted_url)
        return (
            self._origin_by_redacted[origin] + redacted_url[len(origin) :]
            if origin in self._origin_by_redacted
            else url
        )

    def restore_video(self, video: ScannedVideo) -> ScannedVideo:
        """Return a stored `video` with `restore_url` applied to it and to its masks."""
        is_affected = self._has_secrets or (self._url_by_redacted and _may_have_secrets(video))
        return _map_urls(video, self.restore_url) if is_affected else video


def redact_video(video: ScannedVideo) -> ScannedVideo:
    """Return `video` without the secrets in its URL and in those of its masks."""
    return _map_urls(video, redact) if _may_have_secrets(video) else video


def _may_have_secrets(video: ScannedVideo) -> bool:
    """Return whether one of its URLs has a user or a query; this does not look at each mask."""
    files = inflate(video.labels.files).decode() if video.labels.files else ""
    return any(sign in text for sign in "@?" for text in (video.url, files))


def _get_origin(url: str) -> str:
    """Return `url` up to its path."""
    return "/".join(url.split("/", 3)[:3])


def _map_urls(video: ScannedVideo, convert: Callable[[str], str]) -> ScannedVideo:
    def convert_all(value: Any) -> Any:
        if isinstance(value, list):
            return list(map(convert_all, value))
        return convert(value) if value else value

    labels = video.labels
    files = labels.list_files()
    if "://" in str(files):
        converted = {array: convert_all(urls) for array, urls in files.items()}
        labels = labels if converted == files else replace(labels, files=compress(converted))
    return replace(video, url=convert(video.url), labels=labels)
