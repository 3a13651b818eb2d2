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
    """The passwords and signatures that this command has for its videos and masks."""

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
        """Put the secrets back into a URL that the store has recorded.

        If this command names the same file, its URL is returned. If it names another file on the
        same server, that user and password are inserted. Otherwise `url` stays as it is.
        """
        redacted_url = redact(url)
        if redacted_url in self._url_by_redacted:
            return self._url_by_redacted[redacted_url]
        origin = _get_origin(redacted_url)
        if origin in self._origin_by_redacted:
            return self._origin_by_redacted[origin] + redacted_url.removeprefix(origin)
        return url

    def restore_video(self, video: ScannedVideo) -> ScannedVideo:
        """Return a stored `video` with `restore_url` applied to it and to its masks."""
        is_affected = self._has_secrets or (self._url_by_redacted and _may_have_secrets(video))
        return _map_urls(video, self.restore_url) if is_affected else video


def redact_video(video: ScannedVideo) -> ScannedVideo:
    """Return `video` without the secrets in its URL and in those of its masks."""
    return _map_urls(video, redact) if _may_have_secrets(video) else video


def _may_have_secrets(video: ScannedVideo) -> bool:
    """Return whether `@` or `?` occurs in the URLs of a video or its masks; a quick first test."""
    files = inflate(video.labels.files).decode() if video.labels.files else ""
    return any(sign in text for sign in "@?" for text in (video.url, files))


def _get_origin(url: str) -> str:
    """Return the part of `url` before its path, such as `https://user:password@host`."""
    return "/".join(url.split("/", 3)[:3])


def _map_urls(video: ScannedVideo, convert: Callable[[str], str]) -> ScannedVideo:
    """Return `video` with `convert` applied to its URL, and to the URLs of its masks and maps."""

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
