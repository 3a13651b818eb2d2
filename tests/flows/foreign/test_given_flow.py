"""Flow that users give reaches samples as vectors and images, by every way, or is refused."""

import csv
import shutil
from pathlib import Path

import cv2
import numpy as np
import pytest
from torchvision.transforms import v2

import vsodpipe as vp
from helpers.slow import slow_except
from vsodpipe import commands
from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError, UsageError, VsodpipeError
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.files import write_flo, write_kitti
from vsodpipe.flows.foreign.vector_check import FramePair
from vsodpipe.flows.foreign.vector_files import read_vectors
from vsodpipe.models import checkpoint
from vsodpipe.predict.flow.settings import choose_engine
from vsodpipe.report.trace import trace_provenance
from vsodpipe.run.flow import lacks_flow
from vsodpipe.store.reader import Store

SIZE = (48, 64)
LEFT = (20, 22, 25, 29)
"""Where the camera is in each frame. It also moves up by two pixels."""
CELLS = np.random.default_rng(0).integers(0, 255, (20, 20, 3), np.uint8)
SCENE = cv2.resize(CELLS, (120, 120), interpolation=cv2.INTER_CUBIC)
FLOW = "flow=of/fw-{frame+1}-{video}.flo"
ALL_MAPS = [FLOW, "flow_backward=of/bw-{frame+1}-{video}.npy", "occlusion=hidden"]
DATASET = "datasets/pan_train"
NETWORK = """
from torch import nn

class Tiny(nn.Module):
    def __init__(self):
        super().__init__()
        self.head = nn.Conv2d(2, 1, 1)

    def forward(self, img, flow):
        return self.head(flow)
"""


def render(frame, size=SIZE):
    return SCENE[40 - 2 * frame :, LEFT[frame] :][: size[0], : size[1]]


def move(frame, target, size=SIZE):
    return np.tile(np.float32([LEFT[frame] - LEFT[target], 2 * (target - frame)]), (*size, 1))


def save(path, values):
    file = Path(path)
    file.parent.mkdir(parents=True, exist_ok=True)
    writers = {".flo": write_flo, ".npy": np.save, ".npz": np.savez, ".png": write_kitti}
    if file.suffix == ".pfm":
        cv2.imwrite(path, np.dstack([values, values[..., 0]])[..., ::-1])
    else:
        (writers[file.suffix] if values.dtype == np.float32 else cv2.imwrite)(path, values)


def add_video(video):
    for frame in range(4):
        save(f"clips/{video}/{frame}.png", render(frame))
        save(f"{DATASET}/{video}/RGB/{frame}.png", render(frame))
    for frame in range(3):
        save(f"of/fw-{frame + 1}-{video}.flo", move(frame, frame + 1))
        save(f"of/bw-{frame + 2}-{video}.npy", move(frame + 1, frame))
        save(f"hidden/{video}/{frame}.png", np.full(SIZE, 255 * (frame == 1), np.uint8))


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)
    add_video("a")


def read_u(source, video="a", key="flow"):
    """Return the first channel of one pixel in each frame."""
    samples = vp.VideoDataset(source, flow="vectors", keys=("img", key))
    return samples.read(video, [0, 1, 2, 3])[key][:, 0, 5, 5].tolist()


def pack(source, **options):
    return commands.pack(source, out="s.zarr", **options)


@pytest.mark.parametrize(
    ("change", "finding"),
    [
        (lambda flow: flow[..., ::-1], "with swapped axes"),
        (lambda flow: -flow, "with the other sign"),
        (lambda flow: flow / 2, "times about 2"),
        (lambda flow: flow * 20, "divided by about 20"),
        (lambda flow: flow / SIZE[::-1], "times width and height"),
        (lambda flow: flow * 0 + (0, -9), "no other"),
    ],
)
def test_the_check_names_what_would_fit(change, finding):
    assert not FramePair(render(2), render(3), move(2, 3)).describe_misfit()
    assert finding in FramePair(render(2), render(3), change(move(2, 3))).describe_misfit()


def test_vectors_of_another_convention_are_refused_until_they_are_converted():
    def supply(change):
        for frame in range(3):
            save(f"{DATASET}/a/FLOW/{frame}.flo", change(move(frame, frame + 1)))
            save(f"of/fw-{frame + 1}-a.flo", change(move(frame, frame + 1)))

    steps = [
        lambda: commands.manifest("pan_train"),
        lambda: commands.import_("own", "clips", own=True, map=[FLOW]),
        lambda: pack("clips", map=[FLOW], size="native"),
    ]
    supply(lambda flow: flow[..., ::-1].copy())
    for step in steps:
        with pytest.raises(DataError, match="would with swapped axes.*Convert them"):
            step()
    assert not Path(DATASET, "a/FLOW_COLOUR").exists() and not Path("datasets/own/a").exists()
    assert not Path("s.zarr/zarr.json").exists()
    supply(lambda flow: flow)
    for step in steps:
        step()
    assert read_u("s.zarr") == [-2, -3, -4, -4]


@pytest.mark.parametrize("convert", [list, iter])
@pytest.mark.parametrize("compression", ["raw", "jpeg"])
def test_a_store_refuses_such_vectors_and_stays_as_it_is(convert, compression):
    def write(name, factor):
        flows = [factor * move(frame, frame + 1) for frame in range(3)]
        video = {"img": convert([render(frame) for frame in range(4)]), "flow": convert(flows)}
        vp.write_store("s.zarr", {name: video}, size="48x32", compression=compression, quiet=True)

    write("a", 1)
    with pytest.raises(DataError, match="divided by about 20"):
        write("b", 20)
    assert Store("s.zarr").videos == ["a"]
    write("b", 1)
    assert read_u("s.zarr", "b") == [-1, -1.5, -2, -2]


def test_a_dataset_whose_vectors_were_once_accepted_still_opens(monkeypatch, capsys):
    for frame in range(3):
        save(f"{DATASET}/a/FLOW/{frame}.flo", 20 * move(frame, frame + 1))
    with monkeypatch.context() as patch:
        patch.setattr(FramePair, "find_readings", lambda self: None)
        commands.manifest("pan_train")
    commands.manifest("pan_train")
    assert "divided by about 20" in capsys.readouterr().err


def test_no_later_resize_averages_sparse_flow_with_its_zeros():
    is_known = np.random.default_rng(0).random((*SIZE, 1)) < 0.2
    video = {"img": [render(0), render(1)], "flow": [move(0, 1) * is_known]}
    vp.write_store("s.zarr", {"a": video}, size="native", quiet=True)
    commands.pack("s.zarr", size="24x32", flow="vectors", out="copy.zarr")
    for source, options in [
        ("s.zarr", {"size": (24, 32)}),
        ("s.zarr", {"transform": v2.Resize((24, 32))}),
        ("copy.zarr", {}),
    ]:
        u = vp.VideoDataset(source, flow="vectors", **options)[0]["flow"][0]
        assert u.any() and np.allclose(u[u != 0], -1, atol=0.02)


def test_numbers_without_padding_keep_each_flow_with_its_frames():
    for frame in range(4):  # as text, 10 comes before 8
        save(f"datasets/x/a/RGB/{frame + 8}.png", render(frame))
    for frame in range(3):
        save(f"datasets/x/a/FLOW/flow_{frame + 8}.flo", move(frame, frame + 1))
    assert "'stored vectors'" in str(commands.stats("x", csv="frames.csv"))
    rows = list(csv.DictReader(Path("frames.csv").read_text().splitlines()))
    lengths = 100 * np.hypot(np.diff(LEFT), 2) / np.hypot(*SIZE)
    assert [float(row["motion"]) for row in rows[:3]] == pytest.approx(lengths, rel=0.02)


def test_kitti_without_a_valid_pixel_is_refused():
    save("0.png", np.full((*SIZE, 3), (0, 9, 9), np.uint16))
    with pytest.raises(DataError, match="no valid pixel"):
        read_vectors(Path("0.png"))


@pytest.mark.slow
@pytest.mark.parametrize("source", ["own", "clips", "pan_train", "list.txt", "plain.zarr"])
def test_given_flow_is_scaled_corrected_and_remembered(source, capsys):
    Path("list.txt").write_text("".join(f"clips/a/{n}.png -\n" for n in range(4)))
    commands.pack("clips", size="native", engine="dis", direction="both", out="plain.zarr")
    capsys.readouterr()
    maps = {"map": ALL_MAPS}
    if source == "own":
        commands.import_("own", "clips", own=True, **maps)
        maps = {}
    assert pack(source, dry_run=True, **maps)["frames"] == 4
    pack(source, size="48x128", **maps)
    assert "warning" not in capsys.readouterr().err
    assert read_u("s.zarr") == [-4, -6, -8, -8]
    assert read_u("s.zarr", key="flow_backward") == [4, 4, 6, 8]
    assert read_u("s.zarr", key="occlusion") == [0, 1, 0, 0]
    image = Store("s.zarr").read(0, 1, "flow_picture")
    assert np.allclose(image, flow_to_picture(move(1, 2))[0, 0], atol=3)
    assert is_current("s.zarr") and pack(source)["kept"]
    commands.store("s.zarr", check=True)

    for file, key in (("fw-2-a.flo", "flow"), ("bw-2-a.npy", "flow_backward")):
        save(f"of/{file}", move(3, 0))
        assert not is_current("s.zarr")
        if source == "own":
            commands.import_("own", own=True)
        pack(source)
        assert read_u("s.zarr", key=key)[1] == 18


@pytest.mark.parametrize("suffix", slow_except(["npy"], ["flo", "npy", "npz", "pfm", "png"]))
def test_every_format_is_read_from_a_folder_at_another_size(suffix):
    for frame in range(3):
        save(f"raft/a/{frame}.{suffix}", move(frame, frame + 1, (24, 32)) / 2)
        save(f"raft/a/{frame}.jpg", render(0))
    commands.import_("own", "clips", own=True, map="flow=raft")
    commands.pack("own", size="native", flow="vectors")
    pack("clips", size="native", map="flow=raft")
    assert read_u("own") == read_u("s.zarr") == [-2, -3, -4, -4]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("frames", "flows", "source"),
    [
        ("a/RGB/", "a/FLOW/", "x_train"),
        ("a/RGB/", "a/OF_FlowNet2/", "x_train"),
        ("RGB/a_", "FLOW/a_", "x_train"),
        ("JPEGImages/a/", "JPEGFlows/a/", "x_train"),
        ("a/RGB/", "a/FLOW/", "list.txt"),
    ],
)
def test_files_in_a_flow_folder_are_vectors(frames, flows, source):
    files = [f"datasets/x_train/{frames}{frame:05d}.png" for frame in range(4)]
    Path("list.txt").write_text("".join(f"{file} -\n" for file in files))
    for frame, file in enumerate(files):
        save(file, render(frame))
        if frame:  # numbered from 1, as ptlflow does
            save(f"datasets/x_train/{flows}{frame:05d}.flo", move(frame - 1, frame))
    pack(source, size="native", flow="both")
    assert read_u("s.zarr") == [-2, -3, -4, -4]
    assert "'stored vectors'" in str(commands.stats(source))

    commands.pack(source, out="images.zarr")
    commands.manifest(source, name="saved")
    assert is_current("images.zarr")
    save(f"datasets/x_train/{flows}00003.flo", move(0, 1))
    if source != "list.txt":  # a list is opened again, which renders its flow images anew
        with pytest.raises(DataError, match="flow files of .* have changed"):
            vp.VideoDataset("manifests/saved.json")
    assert not is_current("images.zarr")


def is_current(store):
    return not any(step.fault for step in trace_provenance(Path(store)).steps)


def test_unpacked_files_keep_all_given_flow():
    commands.pack("clips", size="native", map=ALL_MAPS, out="given.zarr")
    commands.unpack("given.zarr", out="datasets")
    pack("given", size="48x128")
    assert read_u("s.zarr") == [-4, -6, -8, -8]
    assert read_u("s.zarr", key="flow_backward") == [4, 4, 6, 8]
    assert read_u("s.zarr", key="occlusion") == [0, 1, 0, 0]
    assert is_current("s.zarr") and pack("given")["kept"]


@pytest.mark.slow
def test_a_store_has_one_source_of_flow():
    with pytest.raises(UsageError, match="no engine runs"):
        pack("pan_train", map=FLOW, engine="dis")
    pack("clips", size="native", engine="dis", direction="both")
    with pytest.raises(UsageError, match="flow of an engine"):
        pack("clips", map=FLOW)
    pack("clips", map=FLOW, force=True)
    save("clips/b/0.png", render(0))
    with pytest.raises(DataError, match="no files of b"):
        pack("clips")
    add_video("b")
    pack("clips")
    shutil.rmtree("of")
    commands.pack("s.zarr", remove="a")
    assert read_u("s.zarr", "b") == [-2, -3, -4, -4]
    with pytest.raises(UsageError, match="`engine` and force=True"):
        pack("clips", engine="dis")
    pack("clips", engine="dis", force=True)
    assert Store("s.zarr").metadata["flow"]["engine"]["engine"] == "dis"


@pytest.mark.slow
def test_given_images_beside_computed_vectors_get_a_warning(capsys):
    for frame in range(3):
        save(f"shown/a/{frame}.png", flow_to_picture(move(frame, frame + 1))[..., ::-1])
    pack("clips", map="flow=shown")
    assert Store("s.zarr").arrays == ("img", "flow_picture")
    commands.import_("own", "clips", own=True, map="flow=shown")
    commands.flow("own", engine="dis", format="vectors")
    assert "do not show the flow" in capsys.readouterr().err
    commands.pack("own", flow="both")
    assert "are not the same flow" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"map": FLOW, "stride": 2}, "frames that are left out"),
        ({"map": FLOW.replace("+1", "")}, "frame at which the vectors start"),
        ({"map": ALL_MAPS[1:]}, "needs the forward vectors"),
    ],
)
def test_flow_that_does_not_connect_the_frames_is_refused(options, message):
    with pytest.raises(VsodpipeError, match=message):
        commands.import_("own", "clips", own=True, **options)
    with pytest.raises(VsodpipeError, match=message):
        pack("clips", **options)


@pytest.mark.slow
def test_flow_of_all_frames_is_refused_for_a_dataset_with_a_stride():
    commands.import_("own", "clips", own=True, stride=2)
    with pytest.raises(DataError, match="frames that are left out"):
        pack("own", map=FLOW)


@pytest.mark.slow
def test_write_store_takes_the_same_keys():
    forward = {"img": [*map(render, range(4))], "flow": [move(n, min(n + 1, 3)) for n in range(4)]}
    further = {
        "flow_backward": [move(n, max(n - 1, 0)) for n in range(4)],
        "occlusion": [np.full(SIZE, n == 1) for n in range(4)],
    }
    vp.write_store("s.zarr", {"a": forward | further}, size="48x128")
    assert read_u("s.zarr", key="flow_backward") == [0, 4, 6, 8]
    assert read_u("s.zarr", key="occlusion") == [0, 1, 0, 0]
    for video, message in (("a", "would lose"), ("b", "all videos or for none")):
        with pytest.raises(VsodpipeError, match=message):
            vp.write_store("s.zarr", {video: forward})


@pytest.mark.slow
def test_still_images_train_with_their_flow_and_predict_computes_other(capsys):
    for number, name in enumerate(("ant", "bee", "cow")):
        size = (32 + 8 * number, 64)
        for folder in ("datasets/sim_train", "datasets/bare_train"):
            save(f"{folder}/RGB/{name}.png", render(number, size))
            save(f"{folder}/GT/{name}.png", np.tri(*size, dtype=np.uint8) * 255)
        save(f"datasets/sim_train/FLOW/{name}.flo", move(number, number + 1, size))
    pack("bare_train", size=64, map="flow=datasets/sim_train/FLOW/{video}.flo")
    commands.pack("sim_train", size=64, flow="both")
    for source in ("sim_train", "s.zarr"):
        samples = vp.VideoDataset([source, "bare_train"], flow="vectors", without_flow="zero")
        assert [samples[n]["flow"][0, 5, 5] for n in range(6)] == [-2, -3, -4, 0, 0, 0]

    Path("tiny.py").write_text(NETWORK)
    settings = {"data.flow": "vectors", "data.size": [32, 32], "epochs": 1, "batch": 3}
    commands.train("tiny.py", manifest="sim_train", set=settings, run="run", workers=0)
    commands.predict("clips/a", checkpoint="run", network="tiny.py", engine="dis")
    assert "was trained on given flow" in capsys.readouterr().err
    assert choose_engine(checkpoint.read(Path("run"), None), None, {}) == ("raft_large", {})


@pytest.mark.slow
def test_import_proposes_the_flow_beside_its_frames_and_run_keeps_it(capsys):
    for frame in range(3):
        save(f"{DATASET}/a/FLOW/{frame}.flo", move(frame, frame + 1))
    commands.import_("own", DATASET, own=True)
    assert lacks_flow(catalogue.find("own", Path("datasets")))
    proposed = capsys.readouterr().err.split("add map='")[1].split("'")[0]
    commands.import_("own", DATASET, own=True, map=proposed)
    assert not lacks_flow(catalogue.find("own", Path("datasets")))
