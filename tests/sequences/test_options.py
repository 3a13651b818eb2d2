"""Every option and recipe key that can change a result is tested; `options.toml` says where."""

import csv
import re
import tomllib
from dataclasses import fields, is_dataclass
from pathlib import Path
from unittest.mock import Mock

import pytest

import vsodpipe as vp
from helpers import ROOT
from sequences import files, footage, journey
from sequences.model import LENGTH, Video
from sequences.shell import refuse, run_command, succeed
from sequences.table import TABLE
from vsodpipe.cli import parameters
from vsodpipe.models import recipe
from vsodpipe.run import training as run_training

LISTED = tomllib.loads(Path(__file__).with_name("options.toml").read_text())
VARIED = [name for names in LISTED["varied"].values() for name in names]
TESTED = [name for names in LISTED["tested"].values() for name in names]
OF_PACK = ("--direction", "--occlusion")
"""Its help shows them among the options of the engine."""


def list_options():
    for name, command in parameters.load_program().commands.items():
        panels = {own.name: getattr(own, "rich_help_panel", None) for own in command.params}
        for option in parameters.list_parameters(name).values() if name != "serve" else ():
            is_shared = panels[option.name] == "Flow engine" and option.flag not in OF_PACK
            if option.flag in (*LISTED["neutral"], *TESTED):
                yield option.flag
            elif option.flag:
                yield f"{'engine' if is_shared else name} {option.flag}"


def list_recipe_keys(kind=recipe.Stage, prefix=""):
    for field in fields(kind):
        if is_dataclass(field.type):
            yield from list_recipe_keys(field.type, f"{field.name}.")
        else:
            yield prefix + field.name


def test_every_option_and_recipe_key_is_listed_once():
    listed = [*LISTED["neutral"], *VARIED, *TESTED]
    assert sorted(listed) == sorted({*list_options(), *list_recipe_keys()})


def test_the_journey_types_what_is_listed_as_varied():
    assert LISTED["varied"].keys() <= TABLE.choices.keys()
    source = Path(journey.__file__).read_text()
    assert [name for name in VARIED if not re.search(f'"{name.split()[-1]}[".]', source)] == []


def test_the_listed_tests_exist():
    for place in LISTED["tested"]:
        file, _, name = place.partition("::")
        source = (ROOT / "tests" / file).read_text(encoding="utf-8")
        assert source.count(f"def {name}(") == 1, place


def write_maps(video):
    for frame in video.frames:
        mask = footage.render_mask(video, frame)
        mask[-8:] = 0  # or `eval` would take them for the ground truth
        files.save_image(Path(f"maps/v0/{frame:05d}.png"), mask)


def read_total(line):
    (method,) = succeed(line).value["methods"].values()
    return method["datasets"]["A_test"]["total"]


def test_commands_that_read_masks_are_told_their_encoding():
    files.add_dataset("data/A_test", 1)
    write_maps(Video(0))
    assert read_total("eval maps --manifest data/A_test --masks-as black")["j_mean"] == 0
    succeed("stats data/A_test --masks-as black --csv frames.csv")
    with open("frames.csv") as table:
        assert all(float(row["mask_area"]) > 0.8 for row in csv.DictReader(table))


@pytest.mark.parametrize(
    "line, result",
    [
        ("import --own B data/A/v0/RGB --masks data/A/v0/GT", "B"),
        ("manifest data/A --name b", "manifests/b.json"),
        ("pack data/A --size native --out b.zarr", "b.zarr"),
        ("pack data/A --size native --out b.zarr --engine dis", "b.zarr"),
    ],
)
def test_the_encoding_of_masks_reaches_the_samples(line, result):
    """The option says the opposite of what would be detected, unlike in the journey."""
    files.add_dataset("data/A", 1)
    succeed(f"{line} --masks-as black")
    succeed(f"manifest {result} --sample 1 --name part")
    gt = vp.VideoDataset("manifests/part.json")[0]["gt"][0].numpy()
    assert (gt == (footage.render_mask(Video(0), 0) == 0)).all()


def test_frames_and_protocol_reach_eval_and_report():
    files.add_dataset("data/A_test", 1)
    write_maps(Video(0))
    assert read_total("eval maps --manifest data/A_test")["frames"] == LENGTH - 2
    assert read_total("eval maps --manifest data/A_test --frames all")["frames"] == LENGTH
    succeed("report maps --manifest data/A_test --protocol pysod")
    assert "PySODMetrics fed with every frame" in Path("report.html").read_text(encoding="utf-8")


def test_paths_of_a_list_begin_at_its_root():
    files.add_dataset("far/away", 1)
    Path("rows.txt").write_text("".join(f"v0/RGB/{frame:05d}.png\n" for frame in range(LENGTH)))
    refuse("manifest rows.txt")
    assert f"{LENGTH} frames" in succeed("manifest rows.txt --root far/away").text


def test_a_damaged_video_is_imported_on_request():
    files.save_video_file(Path("a.avi"), Video(0), codec="FMP4")
    data = bytearray(Path("a.avi").read_bytes())
    start = [match.end() for match in re.finditer(b"\x00\x00\x01\xb6", data)][3] + 4
    data[start : start + 24] = bytes(24)
    Path("a.avi").write_bytes(data)
    assert "--damaged" in refuse("import --own A a.avi").error
    succeed("import --own A a.avi --damaged")
    assert len(list(Path("datasets/A/a/RGB").glob("*.jpg"))) == LENGTH


@pytest.mark.slow
def test_run_passes_task_and_cluster_to_the_training(monkeypatch):
    files.add_dataset("datasets/A_train", 2)
    files.add_video("datasets/A_test", "other", Video(9))
    for name in ("A_train", "A_test"):
        succeed(f"flow {name} --engine dis")
    train = Mock(side_effect=KeyboardInterrupt)
    monkeypatch.setattr(run_training.train_job, "run", train)
    line = "run A --network a2s-v2 --task c --stage debug --no-objects --cluster local:1"
    run_command(line.split(), codes=(130,))
    options = train.call_args.args[0]
    assert (options.task, options.cluster) == ("c", "local:1")
