"""Masks in a bucket are listed once, and only as far as the videos of the command need."""

import fsspec
import pytest

from helpers.s3 import serve_bucket
from helpers.videos import render_shot, write_file, write_masks
from vsodpipe.datasets.discovery import locations, remote_masks
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.search import Discovery
from vsodpipe.datasets.file_model import DatasetFolder
from vsodpipe.errors import DataError
from vsodpipe.io.remote import url_listing
from vsodpipe.runtime.progress import Reporter


@pytest.fixture
def root(tmp_path):
    url = f"memory://{tmp_path.name}/masks"
    yield url
    fsspec.filesystem("memory").rm(f"memory://{tmp_path.name}", recursive=True)


@pytest.fixture
def listed(monkeypatch):
    """The paths of all files that a listing has yielded."""
    paths = []
    iterate_tree = url_listing.iterate_tree

    def record(url):
        for path, status in iterate_tree(url):
            paths.append(f"{url}/{path}".partition("/masks/")[2])
            yield path, status

    monkeypatch.setattr(url_listing, "iterate_tree", record)
    return paths


def find_masks(root, files, *names):
    system, path = fsspec.url_to_fs(root)
    system.pipe({f"{path}/{file}": file.encode() for file in files})
    videos = [FoundVideo(f"memory://raw/dogs/{name}.mp4", name) for name in names]
    discovery = Discovery(DatasetFolder("", None, ()), Reporter(quiet=True), videos)
    with discovery.peek_masks(root) as found:
        return [video.masks for video in found]


@pytest.mark.parametrize(
    "own", [["a/2.png", "a/10.png", "a/.0.png", "a/n.txt"], ["a/10/0.png", "a/2/0.png"]]
)
def test_only_the_folder_of_a_video_is_listed(root, listed, own):
    (masks,) = find_masks(root, [*own, "ab/0.png", "b/0.png"], "a")
    assert sorted(listed) == sorted(own) and masks.listing
    expected = locations.read_mask_stamps(f"{root}/a")
    assert len(expected) == 2 and list(masks.read_stamps().items()) == list(expected.items())


def test_a_folder_keeps_the_masks_before_and_after_its_subfolder(root, monkeypatch):
    iterate_tree = url_listing.iterate_tree  # a bucket lists by path, and not folder by folder
    monkeypatch.setattr(url_listing, "iterate_tree", lambda url: iter(sorted(iterate_tree(url))))
    (masks,) = find_masks(root, ["a/0.png", "a/1/notes.txt", "a/2.png"], "a")
    assert masks.list_files() == [f"{root}/a/0.png", f"{root}/a/2.png"]


@pytest.mark.parametrize("form", ["train/{}/0.png", "GT/{}/0.png", "{}.png", "{}_0.png"])
def test_masks_elsewhere_are_found_by_listing_all(root, form):
    files = [form.format(name) for name in "ab"]
    found = find_masks(root, [*files, "b/RGB/0.png"], "a", "b")
    assert [masks.list_files() for masks in found] == [[f"{root}/{file}"] for file in files]


def test_a_namesake_in_the_folder_of_the_video_is_noticed(root):
    with pytest.raises(DataError, match="has masks in"):
        find_masks(root, ["a/0.png", "dogs/a/0.png"], "a")


@pytest.mark.parametrize(("others", "count"), [(1, 3), (9, 6)])
def test_many_videos_get_the_cheaper_listing(root, listed, monkeypatch, others, count):
    monkeypatch.setattr(remote_masks, "FEW_VIDEOS", 1)
    monkeypatch.setattr(url_listing, "PAGE_FILES", 2)
    files = ["a/0.png", "z/0.png", *(f"m/{number}.png" for number in range(others))]
    found = find_masks(root, files, "a", "z")
    assert [masks.list_files() for masks in found] == [[f"{root}/{n}/0.png"] for n in "az"]
    assert len(listed) == count


def test_the_arn_of_an_access_point_is_listed_as_the_bucket(monkeypatch):
    bucket = "arn:aws:s3:eu-west-1:123456789012:accesspoint/lab"
    system = fsspec.filesystem("s3", anon=True, skip_instance_cache=True)
    requests = []
    monkeypatch.setattr(system, "call_s3", lambda _, **request: requests.append(request) or {})
    monkeypatch.setattr(url_listing.remote, "open_filesystem", lambda url: (system, url[5:]))
    for url in (f"s3://{bucket}/masks/", f"s3://{bucket}"):
        assert not list(url_listing.iterate_tree(url))
    assert requests == [{"Bucket": bucket, "Prefix": prefix} for prefix in ("masks/", "")]


@pytest.mark.slow
def test_s3_is_listed_page_by_page_with_the_usual_stamps():
    with serve_bucket("lab"):
        system = fsspec.filesystem("s3")
        system.pipe({f"lab/masks/{name}": b"" for name in ("a/0.png", "a b/+.png", "c/d/1.png")})
        system.pipe("lab/masks_other/0.png", b"")
        expected = url_listing.list_tree("s3://lab/masks")
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(system, "req_kw", {"MaxKeys": 2})
            patch.setattr(url_listing.remote, "open_filesystem", lambda _: (system, "lab/masks"))
            files = dict(url_listing.iterate_tree("s3://lab/masks"))
        assert {f"s3://lab/masks/{path}": status for path, status in files.items()} == expected
        assert len(files) == 3 and not list(url_listing.iterate_tree("s3://none/masks"))


@pytest.mark.slow
@pytest.mark.parametrize("pattern", ["", "/{video}/{frame}.png"])
def test_nothing_to_do_sends_no_request_for_each_video(vsodpipe, root, monkeypatch, pattern):
    monkeypatch.setattr(remote_masks, "FEW_VIDEOS", 1)
    for number in range(3):
        write_file(f"clips/v{number}.mp4", render_shot(number, 3))
        write_masks(f"masks/v{number}", [0, 2])
    fsspec.filesystem("memory").put("masks", root, recursive=True)
    words = ("pack", "clips", "--masks", root + pattern, "--size", 16, "--out", "s.zarr")
    assert vsodpipe(*words)[0] == 0
    requests = []
    for name in ("list_folder", "list_tree", "match_files"):
        real = getattr(url_listing, name)
        monkeypatch.setattr(url_listing, name, lambda u, real=real: requests.append(u) or real(u))
    monkeypatch.setattr(url_listing.remote, "read_status", requests.append)
    assert "already up to date" in vsodpipe(*words)[2] and requests == [root]
