"""Which commands single out videos, and where their arguments lead after a move."""

from vsodpipe.updates.arguments import follow_arguments, list_inner


def test_a_command_is_inner_if_a_folder_glob_or_longer_list_has_its_videos():
    outer = [["/a"], ["/b/*.mp4"], ["/c/x.mp4", "/c/y.mp4"], ["s3://d/e"], ["/ab/x.mp4"]]
    inner = [["/a/day/x.mp4"], ["/b/x.mp4"], ["/c/x.mp4"], ["s3://d/e/x.mp4"]]
    assert list_inner([*outer, *inner]) == [False] * 5 + [True] * 4


def test_only_videos_and_folders_that_are_gone_get_new_paths(tmp_path):
    kept, gone = str(tmp_path.resolve()), str(tmp_path.resolve() / "gone")
    moves = {
        str(tmp_path.resolve() / "gone" / "x.mp4"): "y.mp4",
        "s3://d/e/x.mp4": "s3://d/e/y.mp4",
    }
    assert follow_arguments([kept, gone], moves) == [kept, "y.mp4"]
    assert follow_arguments(["s3://d/e", "s3://d/e/x.mp4"], moves) == ["s3://d/e", "s3://d/e/y.mp4"]
