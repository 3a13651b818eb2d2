"""Whatever selects a video by its name leaves alone the videos whose names contain it."""

from vsodpipe.datasets import catalogue
from vsodpipe.datasets.discovery.local_videos import keep_videos
from vsodpipe.manifest.subset import select_videos
from vsodpipe.resolve.names import open_source
from vsodpipe.updates.name_patterns import NamePatterns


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
        assert list(filter(NamePatterns([name]).matches, names)) == [name]
    assert list(filter(NamePatterns(["*dog"]).matches, names)) == ["dog", "hot-dog"]
