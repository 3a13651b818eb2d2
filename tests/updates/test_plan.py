"""The four rules of an update, on entries alone."""

from dataclasses import replace

import pytest

from vsodpipe.errors import DataError
from vsodpipe.updates.confirmation import propose_confirming, require_confirmation
from vsodpipe.updates.hashes import hash_labels
from vsodpipe.updates.plan import plan_update
from vsodpipe.updates.record import VideoEntry, is_vacated

CAT = VideoEntry("cat", "/clips/cat.mp4", "c", labels={"gt": "mc"}, values={"label": "1"})
DOG = VideoEntry("dog", "/clips/dog.mp4", "d", labels={"gt": "md"}, values={"label": "2"})
FOX = VideoEntry("fox", "/clips/fox", "f", images={"0": "a", "1": "b"}, labels={"gt": "mf"})


def test_a_consistent_swap_needs_nothing():
    found = [replace(CAT, path=DOG.path), replace(DOG, path=CAT.path)]
    plan = plan_update([CAT, DOG], found)
    assert plan.moved == {"cat": DOG.path, "dog": CAT.path}
    assert not (plan.parted or plan.changed or plan.added)


def test_files_that_swap_without_their_labels_have_parted():
    plan = plan_update([CAT, DOG], [replace(CAT, content="d"), replace(DOG, content="c")])
    assert list(plan.parted) == ["cat", "dog"]
    assert "would get other masks and values" in plan.parted["cat"]


@pytest.mark.parametrize(
    ("labels", "values", "kept"),
    [("mc", "1", "masks and values"), ("new", "1", "values"), ("mc", "7", "masks")],
)
def test_other_frames_with_an_unchanged_label_have_parted(labels, values, kept):
    found = replace(CAT, content="x", labels={"gt": labels}, values={"label": values})
    assert plan_update([CAT], [found]).parted == {"cat": f"has other frames, but the same {kept}"}


def test_a_video_that_is_replaced_with_all_its_labels_needs_nothing():
    plan = plan_update([CAT], [replace(DOG, path=CAT.path)])
    assert (plan.replaced, plan.parted) == (["cat"], {})
    assert plan.changed == {"cat": ("img", "gt", "label")}
    assert plan.entries[0].name == "cat"


@pytest.mark.parametrize("path", [FOX.path, "/other/wolf"])
def test_a_folder_that_gains_and_loses_images_is_the_same_video(path):
    plan = plan_update([FOX], [replace(FOX, path=path, content="g", images={"1": "b", "2": "c"})])
    assert plan.changed == {"fox": ("img",)}
    assert not (plan.replaced or plan.parted or plan.added)


def test_a_part_of_a_folder_that_still_exists_is_a_new_video():
    part = replace(FOX, path="/clips/part", content="g", images={"1": "b"})
    plan = plan_update([FOX], [part], unread={FOX.path})
    assert (plan.added, plan.absent) == ([part.path], [])


def test_an_absent_video_stays_and_gives_up_a_path_that_another_takes():
    plan = plan_update([CAT, DOG], [replace(DOG, path=CAT.path)])
    assert (plan.absent, plan.parted) == (["cat"], {})
    assert is_vacated(plan.entries[0].path)
    assert plan.entries[0].labels == CAT.labels


def test_a_changed_label_of_an_absent_video_has_parted():
    plan = plan_update([CAT], [replace(CAT, is_absent=True, values={"label": "5"})])
    assert plan.parted == {"cat": "is absent, but would get other values"}
    assert not plan.list_outdated()


def test_a_removed_video_stays_out_under_any_name():
    plan = plan_update([replace(CAT, is_removed=True)], [replace(CAT, path="/new/x.mp4")])
    assert plan.is_empty
    assert (plan.entries[0].path, plan.entries[0].is_removed) == ("/new/x.mp4", True)


def test_only_keys_in_use_are_outdated():
    plan = plan_update([CAT, DOG], [replace(CAT, labels={"gt": "fixed"}), replace(DOG, labels={})])
    assert plan.list_outdated(["gt"]) == ["cat"]
    assert not plan.list_outdated(["label"])
    assert not plan.list_outdated(videos={"dog"})


def test_the_stop_names_the_videos_that_no_pattern_confirms():
    parted = dict.fromkeys(["cat", "dog", "fox"], "has moved")
    with (
        pytest.raises(DataError, match=r"dog has moved\. .*: run dog$"),
        propose_confirming(lambda names: " ".join(["run", *names])),
    ):
        require_confirmation("s", parted, ["c*", "wolf"], lambda n: ["wolf"] * (n == "fox"))


def test_two_copies_of_a_video_keep_their_names():
    copies = [VideoEntry("first", "/x/1", "same"), VideoEntry("second", "/x/2", "same")]
    assert plan_update(copies, copies[::-1]).entries == copies


def test_a_folder_has_other_frames_if_one_shared_image_differs():
    plan = plan_update([FOX], [replace(FOX, content="g", images={"0": "a", "1": "x"})])
    assert (plan.replaced, list(plan.parted)) == (["fox"], ["fox"])


def test_the_hash_of_labels_covers_their_numbers_but_not_their_names(tmp_path):
    def hash_mask(name):
        (tmp_path / name).write_bytes(b"mask")
        return hash_labels([[str(tmp_path / name)]])

    assert hash_mask("cat_1.png") == hash_mask("dog_1.png") != hash_mask("cat_2.png")
