"""Every form of a dataset, by every command that takes one.

Each cell gives the same result as the nested folder, or a refusal whose remedy leads to it.
"""

import json
import re
import shlex
import shutil
from pathlib import Path

import fsspec
import pytest

from helpers import write_video
from vsodpipe import VideoDataset, commands
from vsodpipe.io import images
from vsodpipe.manifest.source import read_manifest

VIDEOS = ("ball", "cube", "dice")
NETWORK = """
from torch import nn

class Tiny(nn.Module):
    def __init__(self):
        super().__init__()
        self.head = nn.Conv2d(3, 1, 3, padding=1)

    def forward(self, img, flow):
        return self.head(img + flow)
"""
ONE_STEP = "--set epochs=1 --set batch=9 --set data.size=[32,32] --set augment.flip=0"

FORMS = {
    "nested": "toy_train",
    "group": "toy",
    "nested path": "nested/toy_train",
    "flat": "toy_train",
    "flat path": "flat/toy_train",
    "published": "published",
    "store": "toy_train",
    "store path": "store/toy_train.zarr",
    "store URL": "memory://toy_train.zarr",
    "hdf5": "toy_train",
    "manifest": "lists/toy.json",
    "manifest of a store": "store_lists/toy.json",
    "txt": "lists/toy_train.txt",
}
"""Form -> how it is named."""
DATA_ROOTS = {
    "nested": "nested",
    "group": "nested",
    "flat": "flat",
    "store": "store",
    "hdf5": "hdf5",
}
"""The folder that is the data root, for the forms that are named in one."""


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    """A folder with the dataset in all forms, a trained network, and its saliency maps."""
    folder = tmp_path_factory.mktemp("forms")
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        for seed, video in enumerate(VIDEOS):
            write_video(Path("nested/toy_train", video), seed, 3, (32, 32))
            for file in list(Path("nested/toy_train", video).glob("*/*")):
                file = file.rename(file.with_name(f"{video}_{file.name}"))
                Path("flat/toy_train", file.parent.name).mkdir(parents=True, exist_ok=True)
                shutil.copy(file, Path("flat/toy_train", file.parent.name))
        for root in ("nested", "flat"):
            commands.flow(["toy_train"], engine="dis", data=root)
        commands.pack("toy_train", size="native", data="nested", out="store/toy_train.zarr")
        commands.pack(
            "toy_train", size="native", data="nested", out="hdf5/toy_train.h5", format="hdf5"
        )
        shutil.copytree("flat", "published")
        commands.manifest(data="nested", out="lists")
        commands.manifest(data="store", out="store_lists")
        network = folder.with_name("tiny.py")  # one file for all copies of the project
        network.write_text(NETWORK)
        commands.train(
            str(network), manifest="lists/toy.json", set=ONE_STEP.split()[1::2], run="tiny"
        )
        commands.test(
            str(network), checkpoint="tiny", manifest="lists/toy.json", dataset=["toy_train"]
        )
    return folder


class Shell:
    """Runs commands in a copy of the project, and follows the remedies of refusals."""

    def __init__(self, vsodpipe, network):
        self.network = network
        self.vsodpipe = vsodpipe

    def run(self, line):
        line = line.replace(" tiny.py", f" {shlex.quote(str(self.network))}")
        code, out, err = self.vsodpipe(*shlex.split(line), "--json")
        assert "vsodpipe-store" not in out + err
        assert code == 0, err
        return json.loads(out)

    def run_on_files(self, line, name):
        """Run a command that needs files; a store or manifest has to say how to get them."""
        code, _, err = self.vsodpipe(*shlex.split(line.format(name=name)))
        assert "vsodpipe-store" not in err
        if code == 0:
            return self.run(line.format(name=name))
        assert code == 2, err
        if remedy := re.search(r"vsodpipe (unpack .*)", err):
            self.run(remedy[1])
            return self.run(f"{line.format(name='toy_train')} --data unpacked")
        if remedy := re.search(r"Name one: (.*)", err):
            return self.run(line.format(name=remedy[1]))
        assert "Name its datasets" in err
        return self.run_on_files(f"{line} --data nested", "toy_train")


def stream(shell, name):
    samples = VideoDataset(name, keys=("img", "gt", "flow"))
    return [
        (s["video"], s["frame"], *(s[key].sum().item() for key in ("img", "gt", "flow")))
        for s in samples
    ]


def datasets(shell, name):
    state = shell.run("datasets")["datasets"]["toy_train"]
    return [state[key] for key in ("state", "videos", "frames", "masks")]


def stats(shell, name):
    rows = [row for row in shell.run(f"stats {name}")["videos"] if row["dataset"] == "toy_train"]
    keys = ("video", "frames", "mask_area", "duplicate")
    return [[round(row["brightness"], 1), *(row[key] for key in keys)] for row in rows]


def flow(shell, name):
    shell.run_on_files("flow {name} --engine dis --out new --format flo", name)
    return [file.read_bytes() for file in sorted(Path("new").rglob("*.flo"))]


def export(shell, name):
    shell.run_on_files("export {name} --layout tmo --out new", name)
    files = sorted(Path("new").rglob("Annotations/**/*.png"))
    return [images.read_image(file).tobytes() for file in files]


def manifest(shell, name):
    file, *lists = shell.run(f"manifest {name} --hold-out 0.4 --name split")["split"]
    for row in (row for file in lists for row in Path(file).read_text().splitlines()):
        assert all(Path(cell).is_file() for cell in row.split())
    assert shell.run(f"manifest --check {file}")["warnings"] == {}
    engine = read_manifest(file).manifest.datasets[1].flow["engine"]
    return engine, [[s["video"] for s in VideoDataset(file, split=s)] for s in ("train", "val")]


def pack(shell, name):
    shell.run(f"pack {name} --size 16 --out new.zarr")
    return stream(shell, "new.zarr")


def train(shell, name):
    shell.run(f"train tiny.py --manifest {name} {ONE_STEP} --run new")
    return round(json.loads(Path("new/events.jsonl").read_text().splitlines()[0])["loss"], 4)


def infer(shell, name):
    shell.run(f"test tiny.py --checkpoint tiny --manifest {name} --dataset toy_train --out new")
    return {str(file): file.read_bytes() for file in Path("new").rglob("*.png")}


def predict(shell, name):
    network = shlex.quote(str(shell.network))
    options = f"--checkpoint tiny --network {network} --no-overlay --out new"
    shell.run_on_files(f"predict {{name}} {options}", name)
    return [file.read_bytes() for file in sorted(Path("new").rglob("*.png"))]


def evaluate(shell, name):
    for record in Path("tiny/maps").rglob("maps.json"):  # as for the maps of another program
        record.unlink()
    (method,) = shell.run(f"eval tiny/maps --manifest {name} --workers 1")["methods"].values()
    return method["datasets"]["toy_train"]["total"]


def report(shell, name):
    shell.run(f"test tiny.py --checkpoint tiny --manifest {name} --dataset toy_train")
    page = Path(shell.run(f"report tiny --manifest {name} --workers 1")["page"]).read_text()
    assert "vsodpipe-store" not in page
    data = json.loads(re.search(r'id="data">(.*?)</script>', page, re.S)[1])
    return data["datasets"][0]["methods"][0]["total"]


def run(shell, name):
    options = ONE_STEP.replace("batch=9", "batch=3")
    rows = shell.run(f"run {name} --network tiny.py --no-objects {options}")["rows"]
    assert "checkpoint chosen on" in " ".join(rows[0]["notes"])
    return [(row["method"], row["dataset"], row["scores"]) for row in rows[1:]]


COMMANDS = (
    *(stream, datasets, stats, flow, export, manifest, pack),
    *(train, infer, predict, evaluate, report, run),
)
QUICK_CELLS = {
    "flat": (stream, datasets, flow, manifest, train, evaluate),
    "store": (stream, datasets, flow, manifest, pack, train, infer, evaluate, run),
}
"""The other cells are slow tests."""
EXPECTED = {}
"""The result of each command for the nested folder."""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "form"),
    [
        pytest.param(
            command, form, marks=() if command in QUICK_CELLS.get(form, ()) else pytest.mark.slow
        )
        for command in COMMANDS
        for form in FORMS
        if form != "nested" and (command is not datasets or form in DATA_ROOTS)
    ],
)
def test_every_form_by_every_command(project, vsodpipe, monkeypatch, tmp_path, command, form):
    def try_form(form):
        monkeypatch.chdir(shutil.copytree(project, tmp_path / form.replace(" ", "-")))
        monkeypatch.setenv("VSODPIPE_DATA", DATA_ROOTS.get(form, "datasets"))
        if form == "store URL":
            fsspec.filesystem("memory").put(
                "store/toy_train.zarr", "/toy_train.zarr", recursive=True
            )
        return command(Shell(vsodpipe, project.with_name("tiny.py")), FORMS[form])

    if command not in EXPECTED:
        EXPECTED[command] = try_form("nested")
    assert EXPECTED[command]
    assert try_form(form) == EXPECTED[command]
