"""Keeping passwords and signatures out of a store and its journal.

What is written has redacted URLs. What is read back gets the secrets of this job's arguments, so
that a video keeps its identity when its URL is signed anew.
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
        self._urls = {redact(url): url for url in urls if "://" in url}
        origins = dict.fromkeys(map(_get_origin, self._urls.values()))
        self._origins = {redact(origin): origin for origin in origins if "@" in origin}
        self._has_secrets = any(public != url for public, url in self._urls.items())

    def restore_url(self, url: str) -> str:
        """Return a stored `url` as this job has it, or with this job's password for its server."""
        public = redact(url)
        if public in self._urls:
            return self._urls[public]
        origin = _get_origin(public)
        return self._origins[origin] + public[len(origin) :] if origin in self._origins else url

    def restore_video(self, video: ScannedVideo) -> ScannedVideo:
        """Return a stored `video` with `restore_url` applied to it and to its masks."""
        is_affected = self._has_secrets or (self._urls and _may_have_secrets(video))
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
        return (
            list(map(convert_all, value)) if isinstance(value, list) else value and convert(value)
        )

    labels = video.labels
    files = labels.list_files()
    if "://" in str(files):
        converted = {array: convert_all(urls) for array, urls in files.items()}
        labels = labels if converted == files else replace(labels, files=compress(converted))
    return replace(video, url=convert(video.url), labels=labels)
