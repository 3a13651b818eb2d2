"""`import` and `pack` stop for masks that fit the frames of another video, until `--confirm`."""

import shlex
from pathlib import Path

import pytest
from PIL import Image

import vsodpipe as vp
from helpers import require_sample
from helpers.moving_discs import render_discs, save_image
from helpers.videos import write_file

IMPORT = "import --own mine clips --masks masks"
PACK = "pack clips --masks masks --out mine.zarr --size 50x80"


@pytest.fixture
def run(tmp_path, monkeypatch, vsodpipe):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))

    def run_command(command):
        code, _, message = vsodpipe(*shlex.split(command.removeprefix("vsodpipe ")))
        return code, message

    return run_command


def write_video(name, seed, mask_seed, *, as_file=False, frames="clips/{}", masks="masks/{}"):
    images = [frame for frame, _ in render_discs(seed)]
    if as_file:
        Path("clips").mkdir(exist_ok=True)
        write_file(Path(f"clips/{name}.mp4"), images)
    for n, (_, mask) in enumerate(render_discs(mask_seed)):
        save_image(Path(masks.format(name), f"{n:05d}.png"), mask)
        if not as_file:
            save_image(Path(frames.format(name), f"{n:05d}.jpg"), images[n])


def write_swapped(**options):
    write_video("ant", 0, 2, **options)
    write_video("cat", 2, 0, **options)


def require_stop(run, command):
    """Return the command that the stop proposes."""
    code, message = run(command)
    assert code == 2, message
    assert "ant has masks that fit the frames of cat" in message
    assert "cat has masks that fit the frames of ant" in message
    return message.strip().rpartition("as they are: ")[2]


@pytest.mark.parametrize(
    ("command", "as_file"),
    [
        (IMPORT, False),
        pytest.param(PACK, True, marks=pytest.mark.slow),
        pytest.param(IMPORT, True, marks=pytest.mark.slow),
        pytest.param(
            f"{PACK} --compression jpeg --unlabelled empty", False, marks=pytest.mark.slow
        ),
    ],
)
def test_the_stop_holds_until_it_is_confirmed(run, command, as_file):
    write_swapped(as_file=as_file)
    require_stop(run, command)
    confirming = require_stop(run, command)
    assert not [*Path().glob("datasets/mine"), *Path().glob("mine.zarr")]
    assert run(confirming)[0] == 0
    write_video("bee", 1, 1, as_file=as_file)
    assert run(command)[0] == run(f"{command} --force")[0] == 0


@pytest.mark.slow
@pytest.mark.parametrize("command", [f"{IMPORT} --stride 1", PACK])
def test_an_update_changes_nothing_until_the_masks_are_renamed(run, command):
    for number in range(7):  # so many that the new videos are not in a sample of all
        write_video(f"early{number}", 3 * number + 1, 3 * number + 1)
    assert run(command)[0] == 0
    write_swapped()
    result = "mine.zarr" if command == PACK else "datasets/mine"
    before = {file: file.read_bytes() for file in Path(result).rglob("*") if file.is_file()}
    require_stop(run, command)
    assert before == {file: file.read_bytes() for file in Path(result).rglob("*") if file.is_file()}
    for old, new in (("ant", "spare"), ("cat", "ant"), ("spare", "cat")):
        Path("masks", old).rename(f"masks/{new}")
    code, message = run(command)
    assert code == 0 and "another video" not in message


@pytest.mark.slow
def test_a_confirmed_import_is_packed_and_copied(run):
    write_swapped()
    assert run(require_stop(run, IMPORT))[0] == 0
    assert run("pack mine --out mine.zarr")[0] == 0
    assert run("pack mine --engine dis --out flow.zarr")[0] == 0
    assert run("pack mine.zarr --out copy.zarr --size 100x150")[0] == 0
    assert list(vp.Store("copy.zarr").videos) == ["ant", "cat"]


@pytest.mark.slow
def test_pack_checks_a_dataset_that_was_not_imported(run):
    write_swapped(frames="datasets/mine/{}/RGB", masks="datasets/mine/{}/GT")
    assert run(require_stop(run, "pack mine"))[0] == 0
    assert run("pack mine")[0] == 0


def test_swapped_masks_are_found_on_small_real_frames(vsodpipe):
    davis = require_sample("davis")
    for video, other in (("dog", "car-shadow"), ("car-shadow", "dog")):
        for folder, source, suffix in (
            ("small", davis / "JPEGImages/480p" / video, "jpg"),
            ("wrong", davis / "Annotations/480p" / other, "png"),
        ):
            Path(folder, video).mkdir(parents=True)
            for file in sorted(source.glob(f"*.{suffix}"))[:14]:
                Image.open(file).resize((224, 128)).save(Path(folder, video, file.name))
    code, _, said = vsodpipe("import", "--own", "tiny", "small", "--masks", "wrong")
    assert code == 2 and "dog has masks that fit the frames of car-shadow" in said, said
