"""Fixtures of all tests: tiny clips, data roots, manifests. They need no network and no GPU."""

import re
import shutil
import sys
from collections.abc import Callable, Generator, Iterator
from itertools import count
from pathlib import Path
from typing import Any

import pytest
import torch

from helpers import require_sample, write_video
from helpers.manifests import build_manifests
from helpers.s3 import S3Server, serve_bucket
from helpers.systems import IS_WINDOWS
from helpers.zygote import Zygote
from vsodpipe import flows, models
from vsodpipe.__main__ import main
from vsodpipe.datasets import catalogue
from vsodpipe.flows import job as flow_job
from vsodpipe.manifest.build import build_folder_split
from vsodpipe.manifest.saving import write_manifest
from vsodpipe.manifest.schema import Manifest
from vsodpipe.manifest.source import Source, read_manifest
from vsodpipe.models import checkpoint, recipe
from vsodpipe.pack import job as pack_job
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.devices import ACCELERATORS, count_devices
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import hdf5_format
from vsodpipe.store import schema as store_schema
from vsodpipe.store.settings import PackSettings

_folder_numbers = count()
_OWN_FOLDER = pytest.StashKey[Path]()


@pytest.fixture
def tmp_path(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An empty folder. To number it, pytest's own fixture lists those of all earlier tests."""
    name = re.sub(r"\W", "_", request.node.name)[:26]
    folder = tmp_path_factory.mktemp(f"{name}_{next(_folder_numbers)}", numbered=False)
    request.node.stash[_OWN_FOLDER] = folder
    return folder


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, pytest.TestReport]:
    """Delete the folder of a test that has not failed, once its patches are undone.

    The folders of a run would take 650 MB, in memory if conftest.py has put them there.
    """
    report: pytest.TestReport = yield
    if _OWN_FOLDER in item.stash:
        if report.failed:
            del item.stash[_OWN_FOLDER]
        elif report.when == "teardown":
            shutil.rmtree(item.stash[_OWN_FOLDER], ignore_errors=True)
    return report


@pytest.fixture
def two_threads() -> Iterator[None]:
    torch.set_num_threads(2)
    yield
    torch.set_num_threads(1)


@pytest.fixture
def s3_server() -> Iterator[S3Server]:
    """An S3 server on loopback, which has nothing but the empty `s3://bucket`."""
    with serve_bucket("bucket") as server:
        yield server


@pytest.fixture(scope="session")
def forks(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Zygote]:
    """Starts commands and programs in child processes that have everything imported."""
    if IS_WINDOWS:
        pytest.skip("Windows has no fork")
    with Zygote(tmp_path_factory.mktemp("forks")) as zygote:
        yield zygote


@pytest.fixture(params=["cpu", *(kind for kind in ACCELERATORS if count_devices(kind))])
def device(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """Each available type of device, with convolutions in full float32."""
    monkeypatch.setattr(torch.backends.cudnn, "allow_tf32", False)
    name: str = request.param
    return name


@pytest.fixture
def there(device: str) -> Iterator[str]:
    """Each available type of device, as torch's default device."""
    with torch.device(device):
        yield device


@pytest.fixture
def trusted_hdf5(monkeypatch: pytest.MonkeyPatch) -> None:
    """Open intact HDF5 stores without the process that guards against crashes, a second each."""
    monkeypatch.setattr(hdf5_format, "_probe_in_subprocess", lambda url, version: None)


@pytest.fixture
def quiet() -> Reporter:
    return Reporter(quiet=True)


@pytest.fixture
def davis() -> Path:
    """Six real videos of DAVIS; `require_sample` says how to provide them."""
    return require_sample("davis")


@pytest.fixture
def data_root(tmp_path: Path) -> Path:
    """A data root with TINY_train (two videos of 5 and 4 frames) and TINY_test (one of 5)."""
    root = tmp_path / "datasets"
    _write_tiny(root)
    return root


def _write_tiny(root: Path) -> None:
    """Write videos that differ in size and file format. The names 8 to 11 do not sort as text."""
    write_video(root / "TINY_train" / "ball", 1, 5)
    write_video(root / "TINY_train" / "cube", 2, 4, first=8, pattern="{}.jpg")
    write_video(root / "TINY_test" / "dice", 3, 5, (40, 56), pattern="{:05d}.png")


@pytest.fixture(scope="session")
def flow_once(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A data root after `vsodpipe flow`, created once; tests use copies."""
    root = tmp_path_factory.mktemp("once") / "datasets"
    _write_tiny(root)
    for name in ("TINY_train", "TINY_test"):
        engine = flows.create("dis", preset="ultrafast")
        options = flow_job.FlowOptions()
        flow_job.compute_dataset_flow(
            catalogue.find(name, root), engine, options, Reporter(quiet=True)
        )
    return root


@pytest.fixture
def with_flow(flow_once: Path, tmp_path: Path) -> Path:
    """The data root of `data_root` after `vsodpipe flow`."""
    return Path(shutil.copytree(flow_once, tmp_path / "datasets", dirs_exist_ok=True))


@pytest.fixture(scope="session")
def manifest_once(flow_once: Path) -> Manifest:
    """The manifest of such a data root, for a folder beside it."""
    out = flow_once.parent / "manifests"
    return build_manifests([], flow_once, out, Reporter(quiet=True))["tiny"]


@pytest.fixture
def source(manifest_once: Manifest, with_flow: Path, tmp_path: Path) -> Source:
    """The manifest of that data root, written and read back."""
    return read_manifest(write_manifest(manifest_once, tmp_path / "manifests", with_flow)[0])


@pytest.fixture(scope="session")
def saved_once(manifest_once: Manifest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The checkpoint of a small DBSNet: random weights, clips of three."""
    small = ["data.size=[32, 32]", "data.clip=3", "network.dim=8", "network.heads=2"]
    stage = recipe.override(models.stages("dbsnet")["debug"], [*small, "network.num_frames=2"])
    torch.manual_seed(0)
    network = models.load("dbsnet").build(stage.network)
    flow = {s.dataset: s.flow["fingerprint"] for s in manifest_once.datasets if s.flow}
    file = tmp_path_factory.mktemp("saved") / "last.pt"
    checkpoint.save(file, "dbsnet", stage, network, {}, {"flow": flow})
    return file


@pytest.fixture
def saved(saved_once: Path, source: Source, tmp_path: Path) -> checkpoint.Checkpoint:
    """That checkpoint in a run folder `run`, beside the manifest `source`."""
    file = tmp_path / "run" / "checkpoints" / "last.pt"
    file.parent.mkdir(parents=True)
    shutil.copy2(saved_once, file)
    return checkpoint.read(tmp_path / "run", "dbsnet")


@pytest.fixture
def vsodpipe(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> Callable[..., tuple[int, str, str]]:
    """Run the command line in `tmp_path`; return exit code, stdout and stderr."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)

    def run(*arguments: object) -> tuple[int, str, str]:
        monkeypatch.setattr(sys, "argv", ["vsodpipe", *map(str, arguments)])
        capsys.readouterr()
        with pytest.raises(SystemExit) as ended:
            main()
        printed = capsys.readouterr()
        return int(ended.value.code or 0), printed.out, printed.err

    return run


@pytest.fixture(scope="session")
def one_store(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A data root with the store of TINY_train: 9 frames at 32x40, in shards of 4."""
    root = tmp_path_factory.mktemp("packed")
    _write_tiny(root)
    quiet = Reporter(quiet=True)
    split = build_folder_split(catalogue.find("TINY_train", root), root, quiet)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(store_schema, "SHARD_BYTES", 4 * 3 * 32 * 40)
        pack_job.pack(
            Dataset.from_folder(split, root),
            root / "TINY_train.zarr",
            PackSettings((32, 40)),
            quiet,
        )
    return root


@pytest.fixture
def packed(one_store: Path, tmp_path: Path) -> Path:
    """A copy of that store, to be damaged."""
    return Path(shutil.copytree(one_store / "TINY_train.zarr", tmp_path / "t.zarr"))
