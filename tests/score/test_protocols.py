"""Selected frames and averages of every protocol, compared with values computed by hand."""

import json
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from helpers.map_sets import Columns, columns, make_source, write, write_maps
from vsodpipe.datasets import card
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io.files import write_bytes
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score import evaluate, match_maps, protocols
from vsodpipe.score import frames as score_frames
from vsodpipe.score.evaluate import EvalOptions
from vsodpipe.score.metrics.table import METRICS, get_metric
from vsodpipe.score.protocols import PROTOCOLS

Run = Callable[..., tuple[int, str, str]]
VIDEOS: Columns = {"camel": [5, 2, 3, 5], "dog": [0, 4, 4, 3, 0]}
"""J is a fifth of each number, MAE is (5 - number) / 10; a map without columns is black."""


def scored(
    tmp_path: Path, videos: Columns, name: str | None, dataset: str = "DAVIS_test", **options: Any
) -> dict[str, Any]:
    source = make_source(tmp_path / "data", {dataset: videos})
    write_maps(tmp_path / "maps" / dataset, videos)
    chosen = EvalOptions(protocol=name, **options)
    found = match_maps.find_folders([tmp_path / "maps"], [source])
    result = evaluate.evaluate(found, chosen, Reporter(quiet=True))
    of_dataset: dict[str, Any] = result["methods"]["maps"]["datasets"][dataset]
    return of_dataset


@pytest.mark.parametrize("name", ["davis16", "davsod"])
def test_first_and_last_mask_do_not_count(tmp_path: Path, name: str) -> None:
    found = scored(tmp_path, VIDEOS, name)
    total = found["total"]
    assert (total["videos"], total["frames"]) == (2, 5)
    assert found["videos"]["camel"]["j_mean"] == pytest.approx((0.4 + 0.6) / 2)
    assert found["videos"]["dog"]["j_mean"] == pytest.approx((0.8 + 0.8 + 0.6) / 3)
    assert total["j_mean"] == pytest.approx((0.5 + 2.2 / 3) / 2), (
        "expected the mean over videos of their means"
    )
    assert total["mae"] == pytest.approx((0.25 + 0.4 / 3) / 2)
    assert found["frame_mean"]["j_mean"] == pytest.approx((0.4 + 0.6 + 0.8 + 0.8 + 0.6) / 5)
    assert found["frame_mean"]["j_decay"] is None, "no decay is defined over several videos"
    # half above 0.5 in camel, all in dog
    assert total["j_recall"] == pytest.approx((0.5 + 1) / 2)
    assert found["video_mean"]["mae"] == total["mae"]
    assert total["max_f"] == pytest.approx(
        (sum(map(f, (0.4, 0.6))) / 2 + sum(map(f, (0.8, 0.8, 0.6))) / 3) / 2
    )


def f(recall: float) -> float:
    """F of a map without false positives."""
    return 1.3 * recall / (0.3 + recall)


def test_pysod_averages_over_all_frames(tmp_path: Path) -> None:
    total = scored(tmp_path, VIDEOS, "pysod")["total"]
    assert total["frames"] == 9
    assert total["mae"] == pytest.approx((0 + 0.3 + 0.2 + 0 + 0.5 + 0.1 + 0.1 + 0.2 + 0.5) / 9)
    expected = sum(map(f, (1, 0.4, 0.6, 1, 0, 0.8, 0.8, 0.6, 0))) / 9
    assert total["max_f"] == pytest.approx(expected)


def test_a2s_takes_maps_as_they_are(tmp_path: Path) -> None:
    source = make_source(tmp_path, {"ECSSD_test": {"one": [4]}})
    write(tmp_path / "maps" / "ECSSD" / "00000.png", columns(4, fore=204, back=51))
    found = match_maps.find_folders([tmp_path / "maps"], [source])
    result = evaluate.evaluate(found, EvalOptions(), Reporter(quiet=True))
    of_dataset = result["methods"]["maps"]["datasets"]["ECSSD_test"]
    assert of_dataset["protocol"]["name"] == "a2s", "not the protocol of the card"
    # 40 pixels of 0.8 and 10 of 0.2 in the object, 50 of 0.2 outside
    total = of_dataset["total"]
    assert total["mae"] == pytest.approx((40 * 0.2 + 10 * 0.8 + 50 * 0.2) / 100)
    # no level reaches the adaptive threshold, twice the mean of 0.44
    assert total["mean_f"] == total["adaptive_f"] == 0
    assert total["max_f"] == pytest.approx(f(0.8)) == max(of_dataset["curves"]["f_curve"])
    assert total["j_mean"] == pytest.approx(0.8)


def test_a2s_takes_max_f_from_the_mean_precision_and_recall(tmp_path: Path) -> None:
    """All other protocols use the mean of the curves of the frames."""
    videos: Columns = {"one": [5, 1]}
    recall = (1 + 0.2) / 2  # precision is 1
    assert scored(tmp_path, videos, "a2s")["total"]["max_f"] == pytest.approx(f(recall))
    assert scored(tmp_path, videos, "pysod")["total"]["max_f"] == pytest.approx((1 + f(0.2)) / 2)


EMPTY: Columns = {"cars1": [4, None, 3], "marple6": [1, 2], "tennis": [None, None]}


def test_fbms_counts_every_labelled_frame(tmp_path: Path) -> None:
    found = scored(tmp_path, EMPTY, "fbms", "FBMS_test")
    assert found["videos"]["cars1"]["j_mean"] == pytest.approx((0.8 + 1 + 0.6) / 3)
    assert found["videos"]["tennis"]["j_mean"] == 1, "two empty masks do not count 1"
    assert found["total"]["j_mean"] == pytest.approx((0.8 + 0.3 + 1) / 3)
    assert found["frame_mean"]["j_mean"] == pytest.approx((0.8 + 1 + 0.6 + 0.2 + 0.4 + 1 + 1) / 7)
    assert found["empty_masks"] == 3


def test_tmo_skips_empty_masks_and_videos_without_any_other(tmp_path: Path) -> None:
    found = scored(tmp_path, EMPTY, "tmo", "FBMS_test")
    assert found["videos"]["cars1"]["j_mean"] == pytest.approx((0.8 + 0.6) / 2)
    assert found["total"]["j_mean"] == pytest.approx((0.7 + 0.3) / 2)
    assert found["total"]["frames"] == 4 and found["skipped_videos"] == ["tennis"]


SHOTS: Columns = {"cat_0001_001": [1, 1], "cat_0001_002": [2], "dog_0007_001": [4, 4]}


def test_ytobj_averages_over_classes_and_tmo_over_shots(tmp_path: Path) -> None:
    found = scored(tmp_path, SHOTS, "ytobj", "YouTube-Objects_test")
    assert found["classes"]["cat"]["j_mean"] == pytest.approx((0.2 + 0.4) / 2)
    assert found["total"]["j_mean"] == pytest.approx((0.3 + 0.8) / 2)
    assert scored(tmp_path, SHOTS, None, "YouTube-Objects_test") == found, (
        "not the protocol of the card"
    )
    other = scored(tmp_path, SHOTS, "tmo", "YouTube-Objects_test")
    assert other["total"]["j_mean"] == pytest.approx((0.2 + 0.4 + 0.8) / 3)
    assert other["class_mean"]["j_mean"] == pytest.approx(0.55)


def test_frames_can_be_chosen_and_are_written_down(tmp_path: Path) -> None:
    found = scored(tmp_path, VIDEOS, "davis16", frames="all")
    assert found["total"]["frames"] == 9 and found["protocol"]["frames"] == "all"
    assert found["protocol"]["name"] == "davis16" and found["protocol"]["sizes"] == "refused"
    assert "128" in found["protocol"]["threshold"]


def test_maps_of_another_size(tmp_path: Path) -> None:
    source = make_source(tmp_path, {"FBMS_test": {"a": [3]}})
    file = tmp_path / "maps/FBMS_test/a/00000.png"
    write(file, columns(3)[::2, :])
    before = file.read_bytes()
    found = match_maps.find_folders([tmp_path / "maps"], [source])
    options = EvalOptions(protocol=protocols.get("fbms"))
    with pytest.raises(DataError, match="expected 10x10 pixels like its mask, got 10x5.*--resize"):
        evaluate.evaluate(found, options, Reporter(quiet=True))
    result = evaluate.evaluate(found, replace(options, resize=True), Reporter(quiet=True))
    of_dataset = result["methods"]["maps"]["datasets"]["FBMS_test"]
    assert of_dataset["total"]["j_mean"] == pytest.approx(0.6) and of_dataset["resized_maps"] == 1
    assert of_dataset["protocol"]["sizes"] == "bilinear"
    assert file.read_bytes() == before, "the map was overwritten"


def test_every_card_names_an_existing_protocol() -> None:
    for described in card.load_cards().values():
        for split in described.splits:
            assert protocols.of(described.get_dataset_name(split)).name in PROTOCOLS
    assert protocols.of("DAVIS_test").name == "davis16"
    assert protocols.of("DAVSOD_easy35").name == "davsod"
    assert protocols.of("FBMS_test").name == "fbms"
    assert protocols.of("MINE_test").frames == "inner"
    for protocol in PROTOCOLS.values():
        assert set(protocol.headline) <= METRICS.keys()


def test_names_are_checked() -> None:
    with pytest.raises(UsageError, match="Did you mean davsod"):
        protocols.get("davsd")
    assert get_metric("max F").key == "max_f"
    with pytest.raises(UsageError, match="Did you mean max_f"):
        get_metric("maxf")


LAB = """
name = "Lab"
title = "Videos of the lab"
home = "https://lab.example"
protocol = "{}"
folders = ["labs"]
[[layouts]]
img = "{{video}}/{{frame}}.jpg"
[splits.test]
videos = {{ one = 4 }}
[rename]
"old-(.*)" = "\\\\1"
"""


@pytest.mark.parametrize("beside", [True, False])
def test_a_private_card_names_protocol_folder_and_videos(
    beside: bool, tmp_path: Path, vsodpipe: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Cards are in the root of the manifest or, if it has none, in the default data root."""
    given: Columns = {"one": [4, 4, 2, 3]}
    source = make_source(tmp_path / "data", {"Lab_test": given})
    for t in range(4):  # the page shows them
        write(tmp_path / "data" / "Lab_test" / "one" / "RGB" / f"{t:05d}.jpg", columns(5))
    write_maps(tmp_path / "maps" / "labs", {"old-one": given["one"]})
    home = tmp_path / ("data" if beside else "home")
    file = home / "cards" / "lab.toml"
    write_bytes(file, LAB.format("tmo").encode())
    if not beside:
        monkeypatch.setenv("VSODPIPE_DATA", str(home))
    call = ("--manifest", source.file, "--json")
    code, out, err = vsodpipe("eval", "maps", *call)
    assert code == 0, err
    found = json.loads(out)["methods"]["maps"]["datasets"]["Lab_test"]
    assert found["protocol"]["name"] == "tmo" and found["total"]["frames"] == 4
    assert found["total"]["j_mean"] == pytest.approx((0.8 + 0.8 + 0.4 + 0.6) / 4)
    code, out, err = vsodpipe("report", "maps", *call)
    assert code == 0, err
    assert "tmo" in Path(json.loads(out)["page"]).read_text()
    code, out, _ = vsodpipe("eval", "maps", *call, "--protocol", "davsod")
    assert json.loads(out)["methods"]["maps"]["datasets"]["Lab_test"]["total"]["frames"] == 2
    write_bytes(file, LAB.format("tmmo").encode())
    code, _, err = vsodpipe("eval", "maps", *call)
    assert code == 2 and f"unknown protocol in {file}: 'tmmo'. Did you mean tmo" in err


def test_partial_evaluates_the_maps_that_exist(tmp_path):
    source = make_source(tmp_path / "data", {"DAVIS_test": VIDEOS})
    write_maps(tmp_path / "maps/DAVIS", {"dog": [0, 1, 4]})
    (folder,) = match_maps.find_folders([tmp_path / "maps"], [source])
    options = EvalOptions("davsod", partial=True)
    result = evaluate.by_folder([folder], options, Reporter(quiet=True))[folder.path]
    assert result["total"]["j_mean"] == pytest.approx((0.2 + 0.8) / 2)
    assert result["coverage"] == {"videos": 1, "of_videos": 2, "frames": 2, "of_frames": 5}
    assert (result["card_protocol"], result["of_videos"]) == ("davis16", 20)


@pytest.mark.parametrize("protocol", ["tmo", PROTOCOLS["tmo"]])
def test_options_give_their_command_line(protocol):
    assert EvalOptions().words == []
    words = EvalOptions(protocol, "all", resize=True, partial=True).words
    assert " ".join(words) == "--protocol tmo --frames all --resize --partial"


def test_saliency_maps_are_one_object_from_level_128_on(tmp_path):
    source = make_source(tmp_path / "data", {"A_test": {"v": [0] * 3}})
    for t in range(3):
        levels = np.tile(np.uint8([255, 200, 128, 127, 90, 60, 30, 9, 0, 0]), (10, 1))
        levels[:, 5] += np.arange(10, dtype=np.uint8)
        write(tmp_path / f"maps/A_test/v/{t:05d}.png", levels)
    (folder,) = match_maps.find_folders([tmp_path / "maps"], [source])
    result = evaluate.by_folder([folder], EvalOptions("davis17"), Reporter(quiet=True))[folder.path]
    assert result["objects"]["v_1"]["j_mean"] == pytest.approx(3 / 5)
    defined = {key for key, metric in METRICS.items() if PROTOCOLS["davis17"].defines(metric)}
    assert defined == result["total"].keys() & METRICS.keys()


def test_a_pool_keeps_the_order_of_the_frames(tmp_path, monkeypatch):
    """Threads stand in for the processes, which take seconds to start."""
    alone = scored(tmp_path, VIDEOS, "davis16")
    monkeypatch.setattr(score_frames, "MIN_PARALLEL_FRAMES", 2)
    monkeypatch.setattr(
        score_frames, "ProcessPoolExecutor", lambda count, *_: ThreadPoolExecutor(count)
    )
    pooled = scored(tmp_path, VIDEOS, "davis16", workers=2)
    for video, row in alone["videos"].items():
        assert pooled["videos"][video] == pytest.approx(row)
