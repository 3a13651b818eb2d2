"""Secrets leave URLs, and what tells files apart stays."""

import json
from urllib.parse import quote

import pytest

from vsodpipe.errors import DataError, shell
from vsodpipe.redaction import has_secrets, redact

SIGNED = {
    "https://anna:SECRET@host/a.mp4": "https://host/a.mp4",
    "https://SECRET@host:8443/a@2x.mp4": "https://host:8443/a@2x.mp4",
    "https://anna@example.org:SECRET@host/a.mp4": "https://host/a.mp4",
    "sftp://anna:SE/CR@SECRET@host:22/a.mp4": "sftp://anna@host:22/a.mp4",
    "simplecache::ftp://anna:SECRET@host/a.mp4": "simplecache::ftp://anna@host/a.mp4",
    "http://host/my clip.mp4?X-Amz-Date=1&X-Amz-Signature=SECRET": "http://host/my clip.mp4",
    "http://host/a?AWSAccessKeyId=SECRET&Signature=SECRET%3D&Expires=1&v=2": "http://host/a?v=2",
    "http://host/a?X-Goog-Credential=SECRET&X-Goog-Signature=SECRET": "http://host/a",
    "http://host/a?sv=2024&se=2027-01-01T00:00:00Z&sp=r&sr=b&sig=SECRET": "http://host/a",
    "http://host/a?Policy=SECRET&Signature=SECRET~_&Key-Pair-Id=SECRET": "http://host/a",
    "http://host/a?id=7&password=SECRET": "http://host/a?id=7",
    f"vsodpipe-store://f0@{quote('http://a:SECRET@h/s.zip', safe='')}/v/img/0.png": (
        "vsodpipe-store://f0@http%3A%2F%2Fh%2Fs.zip/v/img/0.png"
    ),
}


@pytest.mark.parametrize(("url", "public"), SIGNED.items())
def test_secrets_are_removed_from_urls_messages_and_json(url, public):
    assert redact(url) == public and has_secrets(url) and not has_secrets(public)
    message = "{0}: cannot be read ({0}). Is it {0}? Write to ada@example.org."
    assert str(DataError(message.format(url))).startswith(f"{public}: cannot be read ({public}).")
    assert "SECRET" not in redact(message.format(url))
    assert shell("train", url) == shell("train", public)
    assert json.loads(redact(json.dumps({url: [url, "a@b"]}))) == {public: [public, "a@b"]}


@pytest.mark.parametrize("query", ["token=SECRET", "key=SECRET", "x=SECRET0123456789"])
def test_a_value_that_may_name_the_file_is_hidden_but_still_tells_files_apart(query):
    first, second = (redact(f"https://host/get.mp4?{query}{n}") for n in (1, 2))
    assert "SECRET" not in first and first != second and redact(first) == first


@pytest.mark.parametrize(
    "text",
    [
        "/data/what?token=1.mp4",
        "s3://bucket/a:b@c/what?token=1.mp4",
        "abfs://container@account.dfs.core.windows.net/a.mp4",
        "http://host:8080/a@2x.mp4?id=7&sp=1",
        "http://[::1]:8080/a@b",
        "tcp://host:8786: ask ada@example.org",
        '{"a":"tcp://host:8786","b":"ada@example.org"}',
        "vsodpipe-store://f0@s3%3A%2F%2Fbucket%2Fs.zarr/v/img/0.png",
    ],
)
def test_other_text_stays(text):
    assert redact(text) == text


def test_a_message_names_a_store_by_its_own_url():
    root = f"vsodpipe-store://{'f' * 16}@{quote('http://ada:SECRET@host/my s.zarr', safe='')}"
    assert str(DataError(f"{root}/v/gt/0.png: bad.")) == "http://host/my s.zarr/v/gt/0.png: bad."
