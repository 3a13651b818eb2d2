"""Frame order and matching by file names."""

import pytest

from vsodpipe.datasets.naming import frame_names
from vsodpipe.errors import DataError

FRAMES = [f"{t:05d}" for t in range(12)]


@pytest.mark.parametrize(
    "names",
    [
        ["1", "2", "10"],
        ["frame_0001_left", "frame_0002_left", "frame_0010_left"],
        ["v2_cam3_000", "v2_cam3_001", "v2_cam3_002"],
        ["img-1 of 9", "img-2 of 9", "img-3 of 9"],
        ["99.835304", "100.165304", "100.495304"],
        ["0.0", "0.33", "0.66", "0.99", "1.32", "1.6500000000000001", "1.98"],
        ["7", "7.25", "7.5", "8"],
        ["t2.9", "t2.10", "t2.11", "t2.12"],
        ["snap-11h59m59s900", "snap-12h00m00s010", "snap-12h00m01s332"],
        ["20240131_235958_500", "20240131_235959_000", "20240201_000000_000"],
        ["2024-01-31 9.59.59", "2024-01-31 10.00.00", "2024-01-31 10.00.01"],
        [
            "clip 9-59-58 AM 001",
            "clip 10-05-22 AM 001",
            "clip 12-00-00 PM 001",
            "clip 1-05-22 PM 1",
        ],
        ["Screenshot 2024-01-12 at 9.59.59\u202fAM", "Screenshot 2024-01-12 at 1.05.12\u202fPM"],
        ["2024-01-12_11_59_PM", "2024-01-13_12_01_AM", "2024-01-13_01_05_AM"],
        ["11AM", "12PM", "1PM"],
        ["2025-12-31 上午11.59.05", "2025-12-31 下午12.01.05", "2025-12-31 下午1.00.05"],
        ["30-12-2025", "31-12-2025", "01-01-2026"],
        ["12-31-2025 23.59", "01-01-2026 00.00", "01-02-2026 00.00"],
        ["cam2_31122025_235959", "cam2_01012026_000000"],
        ["31.01.24 23:59:59", "01.02.24 00:00:00"],
        ["23-59-59 31-1-2025", "00-00-01 1-2-2025"],
        ["235959_20240131", "000001_20240201"],
        ["31 Jan 2024 7", "1 Feb 2024 6"],
        ["10-58-59", "10-59-00", "11-00-01"],
        ["1_pm", "2_pm", "12_pm"],
        ["0000_jpg.rf.a9f3", "0001_jpg.rf.77bc", "0002_jpg.rf.01d8", "0003_jpg.rf.e00d5"],
        ["a9f3-1", "77bc-2", "01d8-10"],
        ["1403636579763555584", "1403636579813555456", "1403636579863555584"],
    ],
)
def test_frames_are_in_the_order_of_the_video(names: list[str]) -> None:
    assert list(frame_names.parse_frame_numbers(reversed(names))) == names


def test_the_number_is_the_part_that_differs() -> None:
    assert frame_names.parse_frame_numbers(["v2_cam3_0007_l", "v2_cam3_0011_l"]) == {
        "v2_cam3_0007_l": 7,
        "v2_cam3_0011_l": 11,
    }
    assert frame_names.parse_frame_numbers(["v2_cam3_0007"]) == {"v2_cam3_0007": 7}
    assert frame_names.parse_frame_numbers(["cover"]) == {}
    assert not frame_names.are_times(["v2_007", "v2_011"])
    assert frame_names.are_times(["1.25", "2.50"]) and frame_names.are_times(["1706745599123"])
    assert frame_names.subsample_frames(["3", "5", "6", "9"], 3) == ["3", "6", "9"]
    assert frame_names.subsample_frames(["1.25", "2.50", "3.10"], 2) == ["1.25", "3.10"]


def test_ambiguous_dates_are_an_error() -> None:
    with pytest.raises(DataError, match="start with the day or the month"):
        frame_names.parse_frame_numbers(["01-02-2025", "02-01-2025"])


def test_two_series_in_one_folder_are_recognised() -> None:
    names = [f"cam{c}_{t:03d}" for c in (1, 2) for t in range(4)]
    assert frame_names.find_series_boundary(names) == ("cam1_003", "cam2_000")
    assert frame_names.find_series_boundary(names[:4]) is None
    assert frame_names.find_series_boundary(["0.0", "0.5", "1.0", "1.5"]) is None


@pytest.mark.parametrize(
    ("name", "day"),
    [
        ("20251231", "20251231"),
        ("31122025", "20251231"),
        ("12312025", "20251231"),
        ("29.02.32", "20320229"),
        ("31 December 2099", "20991231"),
        ("Jan 13 1970", "19700113"),
        ("10-11-12 at 2025-1-31", "20250131"),
        ("1969-12-31", ""),
        ("2100-01-31", ""),
        ("2025-02-30", ""),
        ("001-02-25", ""),
    ],
)
def test_a_sort_key_starts_with_the_date(name, day):
    key = frame_names.make_sortable([name])[name]
    assert key.startswith(day) if day else key == name


@pytest.mark.parametrize(
    "keys",
    [
        {"12.05 AM": "00.05", "1.05 am": "01.05", "12.05 PM": "12.05", "11.59 pm": "23.59"},
        {"1.05 PM to 2.05 PM": "13.05 to 2.05 PM"},
        {"午前9.30": "09.30", "午後9.30": "21.30"},
        *({name: name, "1.05 PM": "1.05 PM"} for name in ("0.05 AM", "13.05 PM", "3 pm", "7")),
        {"2025-12-31": "2025-12-31", "7": "7"},
    ],
)
def test_times_are_rewritten_only_if_all_names_have_one(keys):
    assert frame_names.make_sortable(list(keys)) == keys


@pytest.mark.parametrize(
    "numbers",
    [
        {"1_9": 109, "1_10": 110, "2_0": 200},
        {"2.11": 11, "2.9": 90},
        {"2.9": 9, "2.10": 10},
        {"2": 0, "2.10": 10, "2.9": 90},
        {"01-02-2025": 20250201, "02-02-2025": 20250202},
        {"02-01-2025": 20250201, "02-02-2025": 20250202},
        {"c3_7_a9f": 7, "c3_8_b1e": 8},
        {"a9f_7_c3": 7, "b1e_8_c3": 8},
        {"a9f-7": 7, "b1f-8": 8},
        {"7-9a": 7, "8-1b": 8},
        {"a7x": 7, "b8y": 8},
    ],
)
def test_the_numbers_of_decimals_dates_and_names_with_random_text(numbers):
    assert frame_names.parse_frame_numbers(numbers) == numbers


@pytest.mark.parametrize(
    ("names", "step", "gaps"),
    [
        ("3 8 13 14", 5, [("13", "14")]),
        ("1 5 7", 2, [("1", "5")]),
        ("4", 9, []),
        ("1 2 cover", 9, []),
        ("999999998 1000000000", 9, []),
    ],
)
def test_the_step_is_the_most_frequent_distance(names, step, gaps):
    assert frame_names.find_step_and_gaps(names.split(), usual=9) == (step, gaps)


def test_a_stride_counts_from_the_first_frame():
    assert frame_names.subsample_frames(["10", "1", "2", "4", "5"], 3) == ["1", "4", "10"]
