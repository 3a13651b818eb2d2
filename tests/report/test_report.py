"""`vsodpipe report`: correct numbers, escaped names, and no external resources."""

import base64
import json
import os
import re
from collections.abc import Callable
from html.parser import HTMLParser
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import cv2
import numpy as np
import pytest

from helpers.map_sets import Columns, columns, make_source, read_quoted, write, write_maps
from vsodpipe import models, record_files
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io import images
from vsodpipe.io.derived import Record
from vsodpipe.io.files import remove, write_bytes
from vsodpipe.manifest.source import Source
from vsodpipe.report import job as report_job
from vsodpipe.report import page as report_page
from vsodpipe.report import scores as report_scores
from vsodpipe.report import strips as report_strips
from vsodpipe.report.job import ReportOptions
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score import match_maps
from vsodpipe.score.evaluate import EvalOptions

Run = Callable[..., tuple[int, str, str]]
GOOD: Columns = {"camel": [4, 4, 4, 4, 4], "goat": [4, 3, 4, 4, 3], "<b>x": [4, 2, 1, 4, 4]}
BAD: Columns = {"camel": [3, 3, 3, 3, 2], "goat": [4, 1, 1, 4, 1], "<b>x": [4, 4, 3, 4, 4]}
HOSTILE = "</script><script>alert(1)</script>\x1b[2J\u202e&\"'"


class Elements(HTMLParser):
    """The tags of a page with attributes, and the text of its JSON blocks."""

    def __init__(self, page: bytes) -> None:
        super().__init__()
        self.tags: list[tuple[str, dict[str, str | None]]] = []
        self.blocks: dict[str, str] = {}
        self._block: str | None = None
        self.feed(page.decode())

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append((tag, dict(attrs)))
        self._block = dict(attrs).get("id") if tag == "script" else None

    def handle_data(self, data: str) -> None:
        if self._block:
            self.blocks[self._block] = self.blocks.get(self._block, "") + data


@pytest.fixture
def made(tmp_path: Path) -> Source:
    source = make_source(tmp_path / "data", {"DAVIS_test": GOOD})
    for video in source.manifest.datasets[0].videos:
        for frame in video.frames:
            image = np.full((10, 10, 3), 100, np.uint8)
            write_bytes(Path(source.path(frame.img)), images.encode_jpeg(image))
    write_maps(tmp_path / "all" / "good" / "DAVIS", GOOD)
    write_maps(tmp_path / "all" / "bad" / "DAVIS", BAD)
    return source


def write_run(run: Path, manifest: Path) -> None:
    """Write the files of a training run, and good maps."""
    note = {"model": "dbsnet", "manifest": str(manifest), "manifest_sha256": "abc"}
    write_bytes(run / "run.json", json.dumps({**note, "initial_weights": "random"}).encode())
    write_bytes(run / "recipe.toml", b"[debug]\nname = '<i>'\n")
    rows = [{"stage": "debug", "loss": 1 / (1 + n), "lr": 1e-3, "step": n} for n in range(900)]
    proxies = [{"j": 0.4, "mae": 0.1}, {"j": 0.6, "mae": 0.2}, {"j": float("nan"), "mae": 0.2}, 7]
    rows += [{"stage": "debug", "proxy": proxy} for proxy in proxies]
    lines = [*map(json.dumps, rows), '{"stage": "de']
    write_bytes(run / "events.jsonl", "\n".join(lines).encode())
    write_maps(run / "maps" / "DAVIS_test", GOOD)


@pytest.mark.slow
def test_numbers_equal_those_of_eval(vsodpipe: Run, made: Source, tmp_path: Path) -> None:
    code, out, _ = vsodpipe("eval", "all", "--manifest", made.file, "--json")
    assert code == 0
    result = json.loads(out)["methods"]
    (tmp_path / "q.csv").write_text(
        'method,dataset,source,J&F,MAE,fps\n<i>,DAVIS_test,"A, B",0.9,,31\n'
    )
    call = ("report", "all", "--manifest", made.file, "--out", "r.html", "--json")
    code, out, err = vsodpipe(*call, "--quoted", "q.csv")
    assert code == 0 and "wrote r.html" in err
    page = (tmp_path / "r.html").read_bytes()
    assert json.loads(out)["bytes"] == len(page)
    assert json.loads(out)["methods"] == ["bad", "good"] and json.loads(out)["videos_shown"] == 3
    data = json.loads(Elements(page).blocks["data"])
    (dataset,) = data["datasets"]
    assert dataset["quoted"] == [{"name": "<i>", "source": "A, B", "total": {"jf": 0.9}, "fps": 31}]
    assert dataset["name"] == "DAVIS_test" and dataset["protocol"]["name"] == "davis16"
    for method in dataset["methods"]:
        expected = result[method["name"]]["datasets"]["DAVIS_test"]
        assert method["total"] == expected["total"]
        assert method["videos"] == expected["videos"]
        assert method["means"] == {key: expected[key] for key in ("frame_mean", "video_mean")}
        for name, curve in method["curves"].items():
            assert curve == pytest.approx(expected["curves"][name], abs=5e-6)
    for strip in data["strips"]:
        for method in strip["methods"]:
            expected = result[method["name"]]["datasets"]["DAVIS_test"]["videos"]
            assert method["value"] == expected[strip["video"]]["jf"]
            columns = (GOOD if method["name"] == "good" else BAD)[strip["video"]][1:-1]
            assert method["j"] == pytest.approx([c / 5 for c in columns if c is not None])


@pytest.mark.parametrize(
    ("row", "words"),
    [
        (
            "x,DAVIS_test,y,861,",
            "line 2, jf: expected a score such as 0.861 or 86.1",
        ),
        ("x,DAVIS_test,y,0.5,27.3M", "line 2, parameters: expected their number"),
        ("x,DAVIS_test,,0.5,", "expected a value for each column, also for source"),
    ],
)
def test_quoted_scores_that_cannot_be_right(tmp_path: Path, row: str, words: str) -> None:
    (tmp_path / "q.csv").write_text(f"method,dataset,source,jf,parameters\n{row}\n")
    with pytest.raises(DataError, match=re.escape(words)):
        read_quoted(tmp_path / "q.csv", ["DAVIS_test"])


def test_quoted_scores_from_a_spreadsheet(tmp_path: Path) -> None:
    """Excel writes tabs or semicolons, and empty cells and rows around the table."""
    rows = [
        ["Method ", "Dataset", "SOURCE", "MAE", ""],
        [""] * 5,
        ["x", " DAVIS_test ", "y", "0.5"],
    ]
    for separator in "\t;,":
        (tmp_path / "q.csv").write_text("\r\n".join(map(separator.join, rows)))
        (row,) = read_quoted(tmp_path / "q.csv", ["DAVIS_test"])["DAVIS_test"]
        assert row == {"name": "x", "source": "y", "total": {"mae": 0.5}}


def test_baselines_do_not_rank_videos(tmp_path: Path) -> None:
    scores = {"network": {"kite": 0.9, "swan": 0.6}, "blob": {"kite": 0.0, "swan": 0.5}}
    result = {"methods": {}}
    folders = []
    for method, by_video in scores.items():
        videos = {video: {"jf": value} for video, value in by_video.items()}
        evaluation = {"protocol": {"headline": ["jf"]}, "videos": videos}
        result["methods"][method] = {"datasets": {"D": evaluation}}
        path = tmp_path / method
        folders.append(match_maps.Folder(method, path, path, SimpleNamespace(name="D")))
    (tmp_path / "blob").mkdir()
    (tmp_path / "blob/.baseline.json").touch()
    chosen, _ = report_strips.choose_videos(result, folders)
    assert {c.video: c.reasons for c in chosen} == {"kite": ("best",), "swan": ("worst",)}


@pytest.mark.slow
def test_strips_show_the_best_and_worst_videos(made: Source) -> None:
    folders = match_maps.find_folders([Path(made.root).parent / "all"], [made])
    quiet = Reporter(quiet=True)
    result = report_scores.load_or_evaluate(folders, EvalOptions(), quiet)
    about, thumbnails, notes = report_strips.build_strips(result, folders, quiet)
    assert [(s["video"], s["reasons"]) for s in about] == [
        ("goat", ("worst", "most different")),
        ("camel", ("best", "most different")),
        ("<b>x", ("worst",)),
    ]
    by_name = {strip["video"]: strip for strip in about}
    assert by_name["<b>x"]["opens"] == 1, "not the worst frame"
    assert report_strips._choose_first_frame("best", np.array([[0.1, 0.9, 0.2]])) == 1
    assert (
        report_strips._choose_first_frame("most different", np.array([[0.1, 0.9], [0.2, 0.5]])) == 1
    )
    assert not notes and by_name["goat"]["layers"] == ["frame", "mask"], "expected no flow image"
    strip, found = by_name["<b>x"], thumbnails[about.index(by_name["<b>x"])]
    assert len(found) == 3 and all(len(frame) == 2 + 2 * 2 for frame in found)
    decoded = [
        cv2.imdecode(np.frombuffer(base64.b64decode(p), np.uint8), cv2.IMREAD_COLOR)[..., ::-1]
        for p in found[strip["opens"]]
    ]
    assert [picture.shape for picture in decoded] == [(10, 10, 3)] * 6
    assert decoded[1][:, :4].min() > 200 > decoded[1][:, 6:].max(), "wrong mask"


def test_errors_are_coloured() -> None:
    image = np.full((1, 4, 3), 100, np.uint8)
    prediction = np.array([[True, True, False, False]])
    gt = np.array([[True, False, True, False]])
    hit, false, missed, nothing = report_strips.render_errors(image, prediction, gt)[0].astype(int)
    assert hit[0] == hit[1] == hit[2] == 155 and nothing.tolist() == [40, 40, 40]
    assert false[0] > false[1] > false[2] and missed[2] > missed[1] > missed[0]


@pytest.mark.slow
def test_names_stay_text(vsodpipe: Run, tmp_path: Path) -> None:
    folder = f"x{HOSTILE.replace('/', '|')}"
    videos = {"camel": GOOD["camel"], "<img onerror=alert(1)>": GOOD["goat"]}
    source = make_source(tmp_path / "data", {"DAVIS_test": videos})
    for video in source.manifest.datasets[0].videos:
        for frame in video.frames:
            image = np.full((10, 10, 3), 100, np.uint8)
            write_bytes(Path(source.path(frame.img)), images.encode_jpeg(image))
    write_run(tmp_path / folder, source.file if isinstance(source.file, Path) else Path())
    remove(tmp_path / folder / "maps")
    write_maps(tmp_path / folder / "maps" / "DAVIS_test", videos)
    note = tmp_path / folder / "run.json"
    values = {**json.loads(note.read_text()), HOSTILE: HOSTILE, "model": HOSTILE}
    note.write_text(json.dumps(values))
    assert vsodpipe("report", folder, "--manifest", source.file, "-q")[0] == 0
    page = (tmp_path / "report.html").read_bytes()
    found = Elements(page)
    plain = [tag for tag, attrs in found.tags if attrs.get("type") != "application/json"]
    assert plain.count("script") == 1 and "img" not in plain and "b" not in plain
    assert b"alert" not in re.sub(rb"<script type=.*?</script>|<title>.*?</title>", b"", page)
    assert b"\x1b" not in page and "\u202e".encode() not in page
    data = json.loads(found.blocks["data"])
    assert data["title"].startswith("x<|script><script>alert(1)") and "\\x1b" in data["title"]
    commands = {row["what"]: row["command"] for row in data["commands"]}
    train = next(text for what, text in commands.items() if what.startswith("training"))
    assert "\x1b" not in train and train.startswith("vsodpipe train $'</script>")


def test_no_external_resources(vsodpipe: Run, made: Source, tmp_path: Path) -> None:
    assert vsodpipe("report", "all", "--manifest", made.file, "-q")[0] == 0
    page = (tmp_path / "report.html").read_bytes()
    for tag, attrs in Elements(page).tags:
        assert not {"src", "srcset", "background", "action", "style"} & attrs.keys()
        assert tag not in ("link", "iframe", "object", "base", "embed")
        assert (attrs.get("href") or "#").startswith("#")
    code = re.sub(rb"<script type=.*?</script>", b"", page).decode()
    for word in ("http://", "https://", "//cdn", "src=", "@import", "url(", "fetch(", "innerHTML"):
        assert word not in code, word
    policy = next(a["content"] for _, a in Elements(page).tags if "content" in a)
    assert policy and "default-src 'none'; img-src data:;" in policy


@pytest.mark.slow
def test_the_security_policy_matches_the_page(vsodpipe: Run, made: Source, tmp_path: Path) -> None:
    assert vsodpipe("report", "all", "--manifest", made.file, "-q")[0] == 0
    text = (tmp_path / "report.html").read_text()
    for tag in ("style", "script"):
        (inside,) = re.findall(f"<{tag}>(.*?)</{tag}>", text, re.DOTALL)
        assert f"{tag}-src '{report_page._hash_for_policy(inside)}'" in text


@pytest.mark.slow
def test_equal_results_give_equal_pages(vsodpipe: Run, made: Source, tmp_path: Path) -> None:
    for name in ("a.html", "b.html"):
        call = ("report", "all", "--manifest", made.file, "-q", "--out", name)
        assert vsodpipe(*call)[0] == 0
    assert (tmp_path / "a.html").read_bytes() == (tmp_path / "b.html").read_bytes()


@pytest.mark.slow
def test_a_page_stays_small(made: Source, monkeypatch: pytest.MonkeyPatch) -> None:
    folders = match_maps.find_folders([Path(made.root).parent / "all"], [made])
    quiet = Reporter(quiet=True)
    result = report_scores.load_or_evaluate(folders, EvalOptions(), quiet)
    _, whole, _ = report_strips.build_strips(result, folders, quiet)
    used = sum(len(text) for strip in whole for frame in strip for text in frame)
    monkeypatch.setattr(report_strips, "MAX_THUMBNAIL_BYTES", used - 1)
    about, thumbnails, notes = report_strips.build_strips(result, folders, quiet)
    assert len(thumbnails) == len(about) == 2 and "1 more video is not shown" in notes[0]
    monkeypatch.setattr(report_strips, "MAX_STRIPS", 1)
    monkeypatch.setattr(report_strips, "MAX_METHODS", 1)
    about, thumbnails, notes = report_strips.build_strips(result, folders, quiet)
    assert len(thumbnails) == 1 and len(about[0]["methods"]) == 1
    assert notes[0].startswith("2 more videos")
    assert "first 1 methods have images; 1 more" in notes[1]


def test_thumbnails_are_small() -> None:
    picture = np.zeros((1080, 1920, 3), np.uint8)
    data = np.frombuffer(base64.b64decode(report_strips._encode_thumbnail(picture)), np.uint8)
    assert cv2.imdecode(data, cv2.IMREAD_COLOR).shape == (180, 320, 3)


@pytest.mark.slow
def test_a_run_with_its_training(vsodpipe: Run, made: Source, tmp_path: Path) -> None:
    assert isinstance(made.file, Path)
    write_run(tmp_path / "run", made.file)
    code, out, _ = vsodpipe("report", "run", "-q", "--json")
    assert code == 0, "the manifest of the run was not found"
    data = json.loads(Elements((tmp_path / "report.html").read_bytes()).blocks["data"])
    (run,) = data["runs"]
    (stage,) = run["stages"]
    assert run["recipe"].startswith("[debug]") and stage["steps"] == 900
    assert stage["every"] == 3 and len(stage["loss"]) == 300
    curves = {"j_mean": [0.4, 0.6], "mae": [0.1, 0.2]}
    assert stage["proxies"] == {"every": 1, "step": [900, 900], **curves}
    assert stage["loss"][0] == pytest.approx((1 + 1 / 2 + 1 / 3) / 3)
    commands = {row["what"]: row["command"] for row in data["commands"]}
    file = made.file.relative_to(tmp_path)
    assert list(commands)[0] == "training of run", "no command has made this manifest"
    assert commands["training of run"] == (
        f"vsodpipe train dbsnet --manifest {file} --recipe run/recipe.toml --run run-again"
    )
    assert commands["maps of run"] == (
        f"vsodpipe test dbsnet --checkpoint run-again --manifest {file} --dataset DAVIS_test"
    )
    assert commands["scores"] == f"vsodpipe eval run-again/maps --manifest {file}"
    assert ["manifest, SHA-256", str(file), made.sha256()] in data["fingerprints"]


@pytest.mark.slow
def test_the_test_of_maps_outside_a_run(vsodpipe: Run, made: Source, tmp_path: Path) -> None:
    assert isinstance(made.file, Path)
    write_run(tmp_path / "run", made.file)
    maps, file = tmp_path / "all/good/DAVIS", made.file.relative_to(tmp_path)

    def commands(weights: Path, **settings: str) -> list[str]:
        about = {"checkpoint": weights, "manifest": made.file}
        for video in GOOD:
            places = {key: os.path.relpath(path, maps / video) for key, path in about.items()}
            record = Record("vsodpipe test", settings, {}, places)
            write_bytes(maps / video / record_files.MAPS, record.dump())
        assert vsodpipe("report", "all", "--manifest", made.file, "-q")[0] == 0
        data = json.loads(Elements((tmp_path / "report.html").read_bytes()).blocks["data"])
        return [row["command"] for row in data["commands"]]

    data = f"--manifest {file} --dataset DAVIS_test"
    end = f"vsodpipe eval all/bad all/good-again --manifest {file}"
    assert commands(Path(models.networks.__path__[0]) / "new.pt", model="motion") == [
        f"vsodpipe test motion --checkpoint new --out all/good-again {data}",
        end,
    ]
    assert commands(tmp_path / "run/checkpoints/last.pt", model="dbsnet", crf="dss") == [
        f"vsodpipe train dbsnet --manifest {file} --recipe run/recipe.toml --run run-again",
        "vsodpipe test dbsnet --checkpoint run-again/checkpoints/last.pt --crf dss "
        f"--out all/good-again {data}",
        end,
    ]
    assert commands(tmp_path / "own.pt", model="Mine", code_sha256="abc") == [
        f"vsodpipe test NETWORK.py --checkpoint own.pt --out all/good-again {data}",
        end,
    ]


def test_what_a_network_costs(made: Source) -> None:
    (folder,) = match_maps.find_folders([Path(made.root).parent / "all" / "good"], [made])
    assert report_scores.read_cost(folder) == {}, "a number for maps from elsewhere"
    for video, fps in (("camel", 20.0), ("goat", 30.0), ("<b>x", float("nan"))):
        about = {"parameters": 5000, "device": "cpu", "frames_per_second": fps}
        record = Record("vsodpipe test", {}, {}, about)
        write_bytes(folder.path / video / record_files.MAPS, record.dump())
    assert report_scores.read_cost(folder) == {"parameters": 5000, "fps": 25.0, "device": "cpu"}
    write_bytes(
        folder.path / "goat" / record_files.MAPS,
        Record("", {}, {}, {**about, "device": "mps"}).dump(),
    )
    assert report_scores.read_cost(folder) == {"parameters": 5000}, "a speed of two devices"


@pytest.mark.slow
def test_saved_scores_are_reused_while_valid(vsodpipe: Run, made: Source, tmp_path: Path) -> None:
    assert isinstance(made.file, Path)
    write_run(tmp_path / "run", made.file)
    assert vsodpipe("eval", "run/maps", "--manifest", made.file, "-q")[0] == 0
    saved = tmp_path / "run" / "scores.json"
    marked = json.loads(saved.read_text())
    marked["methods"]["run"]["datasets"]["DAVIS_test"]["total"]["jf"] = 0.125
    saved.write_text(json.dumps(marked))

    def total(*options: str) -> float:
        assert vsodpipe("report", "run", "-q", "--manifest", made.file, *options)[0] == 0
        page = (tmp_path / "report.html").read_bytes()
        data: dict[str, Any] = json.loads(Elements(page).blocks["data"])
        value: float = data["datasets"][0]["methods"][0]["total"]["jf"]
        return value

    assert total() == 0.125
    assert total("--frames", "all") != 0.125, "saved scores of other frames were used"
    file = tmp_path / "run" / "maps" / "DAVIS_test" / "goat" / "00001.png"
    future = saved.stat().st_mtime + 10
    os.utime(file, (future, future))
    assert total() == 0.125, "new timestamps changed the scores"
    right = file.read_bytes()
    write(file, columns(1))
    assert total() != 0.125, "the changed map was ignored"
    file.write_bytes(right)
    assert total() == 0.125
    for mask in (tmp_path / "data/DAVIS_test").rglob("GT/*.png"):
        write(mask, columns(3))
    assert total() == pytest.approx(0.75, abs=0.1), "the corrected masks were ignored"


@pytest.mark.slow
def test_missing_inputs_give_one_line(vsodpipe: Run, made: Source, tmp_path: Path) -> None:
    assert isinstance(made.file, Path)
    for call, words in (
        (("none", "--manifest", made.file), "none: no such folder"),
        (("all/good",), "--manifest"),
        (("all/good", "--manifest", "none.json"), "none.json: no such file"),
        (("all/good", "--manifest", made.file, "--out", "r.pdf"), "ending in .html"),
    ):
        code, out, err = vsodpipe("report", *call)
        assert code == 2 and out == "" and words in err and len(err.splitlines()) == 1
    (tmp_path / "all" / "good" / "DAVIS" / "goat" / "00001.png").unlink()
    code, _, err = vsodpipe("report", "all/good", "--manifest", made.file, "-q")
    assert code == 2 and "maps are missing: goat/00001" in err and "Traceback" not in err
    assert "--partial" in err and not list(tmp_path.glob("*.html*"))
    code, out, err = vsodpipe("report", "all/good", "--manifest", made.file, "--partial", "--json")
    assert code == 0, err
    assert json.loads(out)["methods"] == ["good"]
    assert "--partial" in (tmp_path / "report.html").read_text(), (
        "the page has a command without --partial"
    )
    write_run(tmp_path / "run", made.file)
    remove(tmp_path / "run" / "maps")
    code, _, err = vsodpipe("report", "run", "-q")
    assert code == 0 and "no maps yet" in err, "no report on the training alone"
    (tmp_path / "run" / "run.json").write_text("[]")
    code, _, err = vsodpipe("report", "run", "-q")
    assert code == 2 and "expected an object" in err.splitlines()[-1]


def test_an_unwritable_page_is_refused_before_the_work(tmp_path: Path, quiet: Reporter) -> None:
    with pytest.raises(UsageError, match="ending in .html"):
        report_job.run(ReportOptions(places=[], out=tmp_path / "a.txt"), quiet)
    (tmp_path / "a.html").mkdir()
    with pytest.raises(DataError, match="is a folder"):
        report_job.run(ReportOptions(places=[], out=tmp_path / "a.html"), quiet)
