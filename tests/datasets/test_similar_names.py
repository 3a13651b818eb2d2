"""Whatever selects a video by its name leaves alone the videos whose names contain it."""

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.discovery.local_videos import keep_videos
from vsodpipe.datasets.removal import Removal
from vsodpipe.manifest.subset import select_videos
from vsodpipe.resolve.names import open_source


def test_manifest_flow_and_remove_take_only_the_named_video(data_root):
    folder = data_root / "TINY_train"
    (folder / "ball").rename(folder / "dog")
    (folder / "cube").rename(folder / "dog-agility")
    (data_root / "TINY_test/dice").rename(folder / "hot-dog")
    dataset = catalogue.find("TINY_train", data_root)
    manifest = open_source("TINY_train", data=data_root).manifest
    names = ["dog", "dog-agility", "hot-dog"]
    for name in names:
        (split,) = select_videos(manifest, [name]).datasets
        assert [video.name for video in split.videos] == [name]
        assert [video.name for video in keep_videos(dataset, [name]).videos] == [name]
        assert list(filter(Removal([name]).is_removed, names)) == [name]
    assert list(filter(Removal(["*dog"]).is_removed, names)) == ["dog", "hot-dog"]
