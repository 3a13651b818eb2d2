"""Patterns for sources, masks, maps and predictions."""

import random
import re
import shutil
from itertools import product
from pathlib import Path

import fsspec
import numpy as np
import pytest

import vsodpipe as vp
from helpers.layouts import (
    IMPORT,
    PACK,
    READERS,
    list_labelled,
    read_store,
    render_frame,
    render_mask,
    write_masks,
    write_videos,
)
from helpers.moving_discs import render_discs, save_image
from vsodpipe.errors import UsageError
from vsodpipe.service.jobs.requests import validate_request
from vsodpipe.service.server.settings import Settings

SEEDS = [0, 1, 2, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(3, 30))]


class RandomPattern:
    """Placeholders in any order, with folders, text and numbers between them."""

    def __init__(self, rng: random.Random, folder: str, placeholders: list[str]) -> None:
        self.offset = rng.choice([0, 1, 90])
        self.digits = rng.choice([1, 5])
        self.template = folder + rng.choice(["/", "/*/", "/v2 [x]/", "/take7_"])
        first, *others = rng.sample(placeholders, len(placeholders))
        self.template += first
        for placeholder in others:
            self.template += rng.choice(["/", "-", ".", "/*/", "-3x-", "+(", "=*="]) + placeholder
        self.template += rng.choice(["", "-9"]) + ".png"
        frame = f"{{frame+{self.offset}}}" if self.offset else "{frame}"
        self.text = self.template.replace("{frame}", frame)

    def name_file(self, video: str, frame: int, object_id: int = 0) -> Path:
        number = str(frame + self.offset).zfill(self.digits)
        name = self.template.format(video=video, frame=number, object=object_id)
        return Path(name.replace("*", f"part{frame % 2}"))


@pytest.mark.parametrize("seed", SEEDS)
def test_random_patterns_give_every_pixel_back(run, seed):
    rng = random.Random(seed)
    videos = rng.sample(["cam", "cam_1", "cam_12", "007", "é b", "train"], 2)
    numbers = [*sorted(rng.sample(range(2, 9), 2)), rng.choice([10, 11])]
    whole, part = rng.sample(range(1, 400), 2)
    frames = RandomPattern(rng, "a", ["{video}", "{frame}"])
    frames.digits = 1 if seed % 3 else 5  # as text, unpadded numbers have another order
    masks = RandomPattern(rng, "b", ["{video}", "{frame}", "{object}"])
    maps = RandomPattern(rng, "c", ["{video}", "{frame}"])
    expected = {}
    for (video, name), n in product(enumerate(videos), numbers):
        image = render_frame(video, n)
        save_image(frames.name_file(name, n), image[..., ::-1])
        save_image(maps.name_file(name, n), image[..., 0])
        ids = np.zeros(image.shape[:2], int)
        for level, object_id in enumerate([whole, part][: rng.randint(n == numbers[1], 2)]):
            mask = render_mask(video, n, level)
            save_image(masks.name_file(name, n, object_id), mask * np.uint8(255))
            ids[mask] = object_id
        expected[name, n] = image, ids
    for command, source in ((IMPORT, "mine"), (PACK, "s.zarr")):
        run(f"{command} '{frames.text}' --masks '{masks.text}' --map 'red:scalar={maps.text}'")
        result = {(v, int(f.name)): f for v, fs in READERS[command]().items() for f in fs}
        assert result.keys() == expected.keys()
        assert [number for _, number in result] == 2 * numbers
        for key, (image, ids) in expected.items():
            assert np.array_equal(result[key].img, image)
            assert np.array_equal(result[key].ids, ids if ids.any() else None)
        dataset = vp.VideoDataset(source, keys=("img", "red"))
        for sample in map(dataset.__getitem__, range(len(expected))):
            image, _ = expected[sample["video"].split("/")[-1], int(sample["frame"])]
            assert np.array_equal(np.rint(sample["red"][0].numpy() * 255), image[..., 0])


@pytest.mark.slow
@pytest.mark.parametrize("command", READERS)
class TestBothCommands:
    @pytest.mark.parametrize("suffix", ["png", "txt"])
    def test_an_update_remembers_the_corrected_pattern(self, run, command, suffix, monkeypatch):
        Path("project").mkdir()
        monkeypatch.chdir("project")
        write_videos("clips/{v}.mp4", ["cat"])
        write_masks(f"sam/{{m}}-{{v}}.{suffix}", [1], ["cat"])
        for frame in ("{frame}", "{frame+1}"):
            run(f"{command} clips --masks sam/{frame}-{{video}}.{suffix}")
        assert list_labelled(command) == [[1]]
        shutil.copytree(".", "../copy", symlinks=True)
        monkeypatch.chdir("../copy")
        write_videos("clips/{v}.mp4")
        write_masks(f"sam/{{m}}-{{v}}.{suffix}", [2])
        assert "keeps --masks" in run(f"{command} clips")
        assert list_labelled(command) == [[1, 2], [2]] and "OUTDATED" not in run("trace")

    def test_pixels_are_checked(self, run, command):
        for video in range(4):
            for n, (frame, mask) in enumerate(render_discs(video)):
                save_image(Path(f"a/v{video}-{n}.png"), frame)
                save_image(Path(f"b/v{video}-{15 - n}.png"), mask)
        said = run(command + " a/{video}-{frame}.png --masks b/{video}-{frame}.png")
        assert re.search("warning: .*masks", said)

    def test_a_path_that_exists_is_no_pattern(self, run, command):
        write_videos("{{video}}/{v}/{n}.png")
        write_masks("{{frame}}/{v}/{n}.png", [1])
        for masks in ("{frame}", "{frame}/{video}/{frame}.png"):
            run(f"{command} {{video}} --masks {masks}")
            assert list_labelled(command) == [[1], [1]]

    def test_frame_may_be_the_name_of_a_frame(self, run, command):
        write_videos("clips/{v}/img_{n}.png")
        write_masks("sam/{v}_img_{n}.png", [1])
        write_masks("sam/bird_img_{n}.png", [1])
        assert "left out 1 file" in run(f"{command} clips --masks sam/{{video}}_{{frame}}.png")
        assert list_labelled(command) == [[1], [1]]


@pytest.mark.slow
def test_a_rebuilt_store_keeps_the_patterns_of_unnamed_videos(run):
    write_videos("at/{n}/{v}.png", ["cat"])
    write_masks("sam/{m}_7.png", [1], ["cat"])
    write_videos("more/{v}.mp4")
    run(PACK + " at/{frame}/{video}.png --masks sam/{frame+1}_{object}.png")
    run(PACK + " more/dog.mp4 --force --compression lossless")
    assert list_labelled(PACK) == [[1], []] and read_store()["cat"][1].ids.max() == 7
    run("store s.zarr --check")


@pytest.mark.slow
def test_patterns_at_a_url(run, tmp_path):
    write_videos("site/{v}/left.mp4")
    write_masks("site/{m}-{v}.png", [1])
    url = f"memory://{tmp_path.name}"
    fsspec.filesystem("memory").put("site", url, recursive=True)
    run(f"{PACK} {url}/{{video}}/left.mp4 --masks {url}/{{frame+1}}-{{video}}.png")
    assert list_labelled(PACK) == [[1], [1]]


@pytest.mark.slow
def test_flow_does_not_match_its_own_results(run):
    write_videos("clips/{v}/{n}.png")
    for _ in range(2):
        run("flow clips/{video}/{frame}.* --engine dis")
    assert sorted(path.name for path in Path("clips").glob("*FLOW")) == ["cat_FLOW", "dog_FLOW"]


@pytest.mark.slow
@pytest.mark.parametrize("name", ["{frame+1}of{video}_1", "{frame+1}of{video}_{object}"])
def test_eval_takes_a_pattern(run, name):
    write_videos("clips/{v}/{n}.png")
    write_masks("masks/{v}/{n}.png")
    write_masks("out/{m}of{v}_1.png", part=1)
    run(f"{IMPORT} clips")
    result = vp.commands.eval([f"out/{name}.png"], manifest=["mine"], workers=1)
    assert result["methods"]["out"]["datasets"]["mine"]["total"]["j_mean"] == pytest.approx(0.3)
    run(f"report out/{name}.png --manifest mine --workers 1")


def test_patterns_stay_inside_the_folders_of_a_server():
    home = Path.cwd()
    settings = Settings(data=home / "datasets", runs=home / "runs", manifests=home / "manifests")
    values = validate_request(
        "pack", {"name": "{video}.mp4", "masks": "a/{frame}.png"}, settings
    ).values
    assert values["name"] == f"{home}/datasets/{{video}}.mp4"
    assert values["masks"] == f"{home}/datasets/a/{{frame}}.png"
    for pattern in (
        "../{video}.mp4",
        "{video}/../../a.mp4",
        f"{home}/{{video}}/a.mp4",
        ".{video}/a",
    ):
        with pytest.raises(UsageError, match="inside"):
            validate_request("pack", {"name": pattern}, settings)
    write_masks("elsewhere/{n}.png", [0])
    Path("runs").mkdir()
    Path("runs/cat").symlink_to(home / "elsewhere")
    with pytest.raises(UsageError, match="inside"):
        validate_request("eval", {"folders": ["{video}/{frame}.png"]}, settings)
