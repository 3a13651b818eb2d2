"""What a download of a backbone leaves in the cache, and what it prints."""

import hashlib

import huggingface_hub
import pytest

from vsodpipe.models.networks import _hub
from vsodpipe.runtime.downloads import DownloadError


def test_a_damaged_backbone_is_downloaded_again(tmp_path, monkeypatch):
    blob = tmp_path / hashlib.sha256(b"weights").hexdigest()
    blob.write_bytes(b"weighs")
    link = tmp_path / _hub.HUB_FILE
    link.symlink_to(blob)
    forced = []

    def download(*_, revision, force_download):
        forced.append(force_download)
        blob.write_bytes(b"weights")
        return link

    monkeypatch.setattr(huggingface_hub, "try_to_load_from_cache", lambda *_, **__: str(link))
    monkeypatch.setattr(huggingface_hub, "hf_hub_download", download)
    assert [_hub.fetch("timm/net").read_bytes() for _ in range(2)] == [b"weights"] * 2
    assert forced == [True]


def test_the_password_of_a_mirror_is_not_printed(monkeypatch, caplog):
    mirror = "https://lab:secret@mirror.example"

    def refuse(*_, **__):
        raise OSError(f"no answer from {mirror}/timm/net")

    monkeypatch.setattr(huggingface_hub.constants, "ENDPOINT", mirror)
    monkeypatch.setattr(huggingface_hub, "hf_hub_download", refuse)
    with pytest.raises(DownloadError, match="mirror.example") as caught:
        _hub.fetch("timm/net")
    assert "mirror.example" in caplog.text and "secret" not in caplog.text + str(caught.value)
