"""Which store each caller takes in each situation."""

import json
import re
import shlex
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

import vsodpipe as vp
from helpers.videos import render_shot, write_file
from vsodpipe.errors import VsodpipeError
from vsodpipe.io.images import encode_png, read_image
from vsodpipe.models.recipe import Data, Stage
from vsodpipe.pack import job as pack_job
from vsodpipe.predict.flow import stored
from vsodpipe.report.trace import trace_provenance
from vsodpipe.resolve.dataset import Dataset, list_datasets
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime.progress import Reporter
from vsodpipe.train import packing
from vsodpipe.train.settings import Job, StageData

NAME = "TINY_train"
FOLDER = Path("datasets", NAME)
DIS = {"engine": "dis", "preset": "ultrafast"}
IMAGES = Data(size=(32, 32), inputs=("img", "flow"))
VECTORS = replace(IMAGES, flow="vectors")


class Packs(Exception):
    """A caller is about to pack this store."""


def pack(name=NAME, size=32, **options):
    vp.commands.pack(name, size=size, quiet=True, **options)


def pack_for_training(**options):
    pack(out=f"{FOLDER}.32x32.zarr", **options)


def select(name=NAME, **options):
    vp.commands.manifest(name, name="part", quiet=True, **options)
    return "manifests/part.json"


def write_list():
    frames = sorted(FOLDER.glob("*/RGB/*"))
    rows = [f"{f} {f.parents[1]}/GT/{f.stem}.png {f.parents[1]}/FLOW/{f.name}\n" for f in frames]
    Path("rows.txt").write_text("".join(rows))
    return "rows.txt"


def correct_mask():
    file = FOLDER / "ball/GT/00001.png"
    file.write_bytes(encode_png(read_image(file)[:, ::-1].copy()))


def compute_other_vectors():
    vp.commands.flow(NAME, engine="dis", preset="fast", format="vectors", force=True, quiet=True)


def compute_other_flow():
    formats = ["jpg", "vectors"]
    vp.commands.flow(NAME, engine="dis", preset="fast", format=formats, force=True, quiet=True)


def remove_flow_files():
    for folder in list(FOLDER.glob("*/FLOW*")):
        shutil.rmtree(folder)


def add_video():
    shutil.copytree(FOLDER / "ball", FOLDER / "later")


def remove_video():
    shutil.rmtree(FOLDER / "ball")


def damage_store():
    Path(f"{FOLDER}.zarr/gt/c/0/0/0").unlink()


def keep_only_manifest():
    vp.commands.manifest(NAME, quiet=True)
    shutil.rmtree(FOLDER)
    return "manifests/tiny.json"


BOTH = {"flow": "both"}
EXACT = {"size": "native", "flow": "both"}
DECODED = {"direction": "both", **DIS}
SITUATIONS = {
    "no store": lambda: [],
    "images": lambda: [pack()],
    "exact": lambda: [pack(**EXACT)],
    "vectors": lambda: [pack(**BOTH)],
    "other size": lambda: [pack(size=16, **BOTH)],
    "HDF5": lambda: [pack(format="hdf5", **BOTH)],
    "unlike twins": lambda: [pack(size=16, **BOTH), pack(size=24, format="hdf5", **BOTH)],
    "train's": lambda: [pack_for_training(flow="vectors")],
    "user's and train's": lambda: [pack(size=16, **BOTH), pack_for_training(**BOTH)],
    "decoded": lambda: [pack(**DECODED)],
    "decoded, no files": lambda: [remove_flow_files(), pack(**DECODED)],
    "corrected mask": lambda: [pack(**BOTH), correct_mask()],
    "exact, corrected": lambda: [pack(**EXACT), correct_mask()],
    "sized, corrected": lambda: [pack_for_training(**BOTH), correct_mask()],
    "other vectors": lambda: [pack(**BOTH), compute_other_vectors()],
    "other flow": lambda: [pack(**BOTH), compute_other_flow()],
    "added video": lambda: [pack(**BOTH), add_video()],
    "removed video": lambda: [pack(**BOTH), remove_video()],
    "damaged": lambda: [pack(**BOTH), damage_store()],
    "files deleted": lambda: [pack(**BOTH), keep_only_manifest()],
    "some videos": lambda: [pack(**BOTH), select(video="cube")],
    "some frames": lambda: [pack(**BOTH), select(where="frame > 0")],
    "exact, some": lambda: [pack(**EXACT), select(where="frame > 0")],
    "part's own": lambda: [pack(select(video="cube"), **BOTH), "manifests/part.json"],
    "list": lambda: [pack(write_list(), **BOTH), "rows.txt"],
    "videos of a list": lambda: [pack(write_list(), **BOTH), select("rows.txt", video="cube")],
    "frames of a list": lambda: [pack(write_list(), **BOTH), select("rows.txt", where="frame > 0")],
    "named store": lambda: [pack(size=16, out="own.zarr", **BOTH), "own.zarr"],
    "named, with a copy": lambda: [
        pack(size=16, out="own.zarr", **BOTH),
        pack("own.zarr", out=f"{NAME}.32x32.zarr"),
        "own.zarr",
    ],
}
"""What the user has done; the last step may return what the callers are given instead of NAME."""


def load(name, **options):
    (reader,) = vp.VideoDataset(name, **options)._spec.fastest_readers
    return reader.packing and reader.packing.url


def train(name, data, **changes):
    source = open_source(name)
    stage = Stage(name="only", network=None, data=replace(data, **changes))
    job = Job("any", source, (stage,), Path("run"), "cpu", 0)
    stage_data = StageData(stage, (), tuple(list_datasets(source)))
    stores = packing.pack_missing_stores(job, stage_data, Reporter(quiet=True))
    return next((store.url for store in stores.values()), None)


def validate(name):
    source = open_source(name)
    reader = stored.open_vectors(Dataset(source, source.manifest.datasets[0]), VECTORS)
    return reader and reader.store.url


def trace(_):
    paths = sorted([*Path("datasets").glob("*.zarr"), *Path("datasets").glob("*.h5")])
    return "+".join("old" if trace_provenance(path).steps[0].fault else "ok" for path in paths)


CALLERS = {
    "load": load,
    "load vectors": lambda name: load(name, flow="vectors"),
    "train": lambda name: train(name, IMAGES),
    "train vectors": lambda name: train(name, VECTORS),
    "source=store": lambda name: train(name, IMAGES, source="store"),
    "backward": lambda name: train(name, VECTORS, inputs=("img", "flow", "flow_backward")),
    "validate, test": validate,
    "trace": trace,
}

TABLE = """
                   | load | vectors | train      | vectors    | store  | backward | test   | trace
no store           | -    | error   | N.32!      | N.32!      | error  | error    | -      | -
images             | -    | error   | N          | N.32!      | N      | error    | -      | ok
exact              | N    | N       | N.32!      | N.32!      | N      | error    | N      | ok
vectors            | -    | N       | N          | N          | N      | error    | N      | ok
other size         | -    | N       | N.32!      | N.32!      | N      | error    | N      | ok
HDF5               | -    | N.h5    | N.h5       | N.h5       | N.h5   | error    | N.h5   | ok
unlike twins       | -    | N       | N.32!      | N.32!      | error  | error    | -      | ok+ok
train's            | -    | N.32    | N.32       | N.32       | N.32   | error    | N.32   | ok
user's and train's | -    | N       | N.32       | N.32       | N.32   | error    | N.32   | ok+ok
decoded            | -    | N       | N.32!      | N.32!      | error  | N        | -      | ok
decoded, no files  | -    | N       | N.32!      | error      | error  | N        | -      | ok
corrected mask     | -    | error   | N.32!      | N.32!      | error  | error    | -      | old
exact, corrected   | -    | error   | N.32!      | N.32!      | error  | error    | -      | old
sized, corrected   | -    | error   | N.32.2!    | N.32.2!    | error  | error    | -      | old
other vectors      | -    | error   | N.32!      | N.32!      | error  | error    | -      | old
other flow         | -    | error   | N.32!      | N.32!      | error  | error    | -      | old
added video        | -    | error   | N.32!      | N.32!      | error  | error    | -      | old
removed video      | -    | N       | N.32!      | N.32!      | error  | error    | -      | ok
damaged            | -    | error   | N.32!      | N.32!      | error  | error    | error  | error
files deleted      | -    | N       | N          | N          | N      | error    | N      | ok
some videos        | -    | N       | N          | N          | N      | error    | N      | ok
some frames        | -    | N       | N          | N          | N      | error    | N      | ok
exact, some        | N    | N       | N.part.32! | N.part.32! | N      | error    | N      | ok
part's own         | -    | N.part  | N.part     | N.part     | N.part | error    | N.part | ok
list               | -    | R       | R          | R          | R      | error    | R      | -
videos of a list   | -    | R       | R          | R          | R      | error    | R      | -
frames of a list   | -    | R       | R          | R          | R      | error    | R      | -
named store        | own  | own     | own        | own        | own    | error    | own    | -
named, with a copy | own  | own     | N.32       | N.32       | N.32   | error    | own    | -
"""
"""A column for each of CALLERS. N is the dataset and R the list; N.32 is N.32x32.zarr. A dash means
no store, and an exclamation mark that the store is packed first."""


def ask(caller, name):
    try:
        url = caller(name)
    except Packs as packs:
        url = f"{packs}!"
    except VsodpipeError:
        return "error"
    name = Path(url or "-").name.replace(NAME, "N").replace("rows", "R")
    return name.replace("32x32", "32").replace(".zarr", "")


@pytest.fixture
def name(situation, flow_once, vsodpipe):
    shutil.copytree(flow_once / NAME, FOLDER)
    vp.commands.flow(NAME, format="vectors", quiet=True, **DIS)
    return [None, *SITUATIONS[situation]()][-1] or NAME


@pytest.mark.slow
@pytest.mark.parametrize("situation", SITUATIONS)
def test_each_caller_takes_its_store(situation, name, monkeypatch):
    def refuse(_dataset, target, *_, **__):
        raise Packs(target)

    monkeypatch.setattr(pack_job, "pack", refuse)
    row = [ask(caller, name) for caller in CALLERS.values()]
    rows = ([cell.strip() for cell in line.split("|")] for line in TABLE.splitlines())
    assert [situation, *row] == next(own for own in rows if own[0] == situation)


@pytest.mark.slow
@pytest.mark.parametrize("caller", ["load vectors", "source=store"])
@pytest.mark.parametrize(
    "situation", ["no store", "corrected mask", "added video", "removed video", "other flow"]
)
def test_the_remedy_leads_to_a_store(name, caller, vsodpipe):
    try:
        CALLERS[caller](name)
    except VsodpipeError as error:
        for command in re.split("[Rr]un: ", str(error))[1].split(" && "):
            code, _, err = vsodpipe(*shlex.split(command)[1:])
            assert code == 0, err
    assert CALLERS[caller](name).endswith(f"{NAME}.zarr")


@pytest.mark.slow
@pytest.mark.parametrize("situation", ["vectors"])
def test_a_store_of_vectors_is_read_with_the_weight_and_cuts_of_the_manifest(name):
    def open_reader(manifest):
        (reader,) = vp.VideoDataset(manifest, flow="vectors")._spec.readers
        return reader

    assert open_reader(select(weight=f"{name}=3")).weight == 3
    file = Path(select())
    content = json.loads(file.read_text())
    content["datasets"][0]["videos"][0]["cuts"] = [2]
    file.write_text(json.dumps(content))
    assert open_reader(file).store.cuts(0) == [2]


@pytest.mark.slow
@pytest.mark.parametrize("situation", ["decoded"])
def test_a_remedy_keeps_a_video_file_that_was_added_to_the_store(name):
    vp.commands.pack(write_file("extra.mp4", render_shot(0, 4)), out=f"{FOLDER}.zarr", quiet=True)
    correct_mask()
    with pytest.raises(VsodpipeError, match=f"ball/gt. .* run: vsodpipe update .*{NAME}.zarr$"):
        load(name, flow="vectors")
    vp.commands.pack(f"{FOLDER}.zarr", quiet=True)
    assert "extra" in vp.Store(f"{FOLDER}.zarr").videos
    assert trace(name) == "ok"
