"""Hostile files end in one clear line: bounded memory and time, no writes elsewhere, no code run.

This is the short version; `python -m tests.fuzz` tests the same parsers for as long as you like.
"""

import gzip
import io
import json
import random
import resource
import struct
import subprocess
import tarfile
import zipfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import cv2
import h5py
import numcodecs
import numpy as np
import pytest
import torch
import zarr
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from fuzz.engine import judged, mutated
from fuzz.targets import SERVERS, TARGETS
from helpers import files_below, map_sets, write_video
from vsodpipe import models
from vsodpipe.cli import main as cli_main
from vsodpipe.datasets import card
from vsodpipe.datasets.importing import fbms, mask_rules
from vsodpipe.datasets.importing.import_record import read_stride
from vsodpipe.datasets.masks import mask_decoding, mask_survey
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK
from vsodpipe.errors import WeightsError
from vsodpipe.flows import files as flow_files
from vsodpipe.flows.engines.raft import weights
from vsodpipe.flows.output import raw as flow_raw
from vsodpipe.flows.output.writers import Entry
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io import archive as io_archive
from vsodpipe.io import images
from vsodpipe.io import video as video_files
from vsodpipe.manifest.source import read_manifest
from vsodpipe.models import checkpoint, identify, recipe, weights_io
from vsodpipe.models.choose import choose_stages
from vsodpipe.models.networks import _hub
from vsodpipe.report import reproduce
from vsodpipe.report import runs as report_runs
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score import attributes as score_attributes
from vsodpipe.score import run_inputs
from vsodpipe.store import hdf5_format, reader, shards
from vsodpipe.store import unpack as store_unpack
from vsodpipe.train import run_folder
from vsodpipe.train.settings import Position

NEST = 100_000
ROOM = 2**29
"""Maximum address space in bytes that a hostile file may use."""


@contextmanager
def little_memory(more: int = ROOM) -> Iterator[None]:
    """Limit the address space of this process to `more` bytes above its current use."""
    pages = int(Path("/proc/self/statm").read_text().split()[0])
    before = resource.getrlimit(resource.RLIMIT_AS)
    resource.setrlimit(resource.RLIMIT_AS, (pages * resource.getpagesize() + more, before[1]))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_AS, before)


def refused(read: Callable[[], object], words: str = "") -> None:
    """Check that reading fails with one line and exit code 2, with little memory and time."""
    with little_memory():
        line = judged(lambda data: void(read()), b"")
    assert line and words in line, line


def void(value: object) -> None:
    """Discard a value."""


# ---- every parser, with cut and mixed-up files ----


@pytest.mark.slow
@pytest.mark.parametrize("name", TARGETS)
def test_mutated_files_are_accepted_or_refused(name: str, tmp_path: Path, request) -> None:
    request.addfinalizer(SERVERS.close)
    seeds, parse = TARGETS[name].make(tmp_path)
    for data in seeds:
        assert judged(parse, data) == "", "a valid file is refused"
    slow = name in ("store-hdf5", "checkpoint-pt", "raw-flow")

    @settings(
        max_examples=4 if slow else 20,
        deadline=None,
        database=None,
        suppress_health_check=list(HealthCheck),
    )
    @given(
        data=st.sampled_from(seeds),
        number=st.integers(0, 2**32),
        cut=st.one_of(st.none(), st.integers(0, 300)),
    )
    def feed(data: bytes, number: int, cut: int | None) -> None:
        chance = random.Random(number)
        judged(parse, mutated(chance, data, seeds, TARGETS[name].words)[:cut])

    feed()


# ---- pictures and videos ----


def png(width: int, height: int, *chunks: tuple[bytes, bytes]) -> bytes:
    """Return an 8-bit RGB PNG that claims this size and contains `chunks`."""
    header = struct.pack(">IIBBBBB", width, height, 8, 2, 0, 0, 0)
    made = b"\x89PNG\r\n\x1a\n"
    for kind, data in ((b"IHDR", header), *chunks, (b"IEND", b"")):
        made += struct.pack(">I", len(data)) + kind + data
        made += struct.pack(">I", zlib.crc32(kind + data))
    return made


def huge_pictures() -> dict[str, bytes]:
    """Return files by format that are, or claim to be, pictures of 60000x60000 pixels."""
    jpeg = bytearray(images.encode_jpeg(np.zeros((8, 8, 3), np.uint8)))
    start = jpeg.index(b"\xff\xc0") + 5
    jpeg[start : start + 4] = struct.pack(">HH", 60000, 60000)
    bmp = bytearray(cv2.imencode(".bmp", np.zeros((8, 8, 3), np.uint8))[1].tobytes())
    bmp[18:26] = struct.pack("<ii", 60000, 60000)
    zeros = zlib.compress(bytes(2**22), 9)
    return {
        "png": png(60000, 60000, (b"IDAT", zeros)),
        "png-16k": png(16000, 16000, (b"IDAT", zeros)),
        "jpeg": bytes(jpeg),
        "bmp": bytes(bmp),
        "ppm": b"P6 60000 60000 255\n" + bytes(99),
    }


@pytest.mark.parametrize("kind", ["png", "png-16k", "jpeg", "bmp", "ppm"])
def test_pictures_of_60000_pixels(kind: str, tmp_path: Path) -> None:
    file = tmp_path / "x.png"
    file.write_bytes(huge_pictures()[kind])
    readers: list[Callable[[], object]] = [
        lambda: images.image_size(file),
        lambda: images.read_image(file),
        lambda: mask_decoding.read_mask(file, WHITE_ON_BLACK),
        lambda: mask_survey.survey_masks([file]),
        lambda: images.read_map(file),
        lambda: mask_survey.survey_masks([file], maps=True),
        lambda: mask_rules.can_copy(WHITE_ON_BLACK, (file,)),
        lambda: mask_rules.read_mask_of_size("half", (file,), (9, 9)),
    ]
    for read in readers:
        refused(read, "the limit of 134217728")
    refused(lambda: flow_files.read_kitti(file), "expected KITTI's flow PNG")


def test_a_picture_is_never_postscript(tmp_path: Path) -> None:
    """Pillow would start Ghostscript for it."""
    file = tmp_path / "x.png"
    file.write_bytes(b"%!PS-Adobe-3.0 EPSF-3.0\n%%BoundingBox: 0 0 9 9\n%%EndComments\nshowpage\n")
    for read in (
        images.image_size,
        images.read_image,
        mask_decoding.is_grey_png,
        images.read_map,
    ):
        refused(lambda read=read: read(file), "not an image")


@pytest.mark.slow
def test_text_in_a_picture_that_unpacks_to_a_huge_size(tmp_path: Path) -> None:
    file = tmp_path / "x.png"
    text = b"a\0\0" + zlib.compress(bytes(2**26), 9)
    file.write_bytes(png(4, 4, (b"zTXt", text), (b"IDAT", zlib.compress(bytes(52)))))
    refused(lambda: images.read_image(file), "damaged image")


def test_videos_that_claim_a_huge_size(tmp_path: Path) -> None:
    file = tmp_path / "x.avi"
    writer = cv2.VideoWriter(str(file), 0, 10, (16, 16))  # uncompressed frames
    writer.write(np.zeros((16, 16, 3), np.uint8))
    writer.release()
    assert len(list(video_files.frames(file))) == 1
    data, size = file.read_bytes(), struct.pack("<ii", 16, 16)
    assert size in data
    for side in (15000, 60000):
        file.write_bytes(data.replace(size, struct.pack("<ii", side, side)))
        refused(lambda: list(video_files.frames(file)))
    file.write_bytes(b"#EXTM3U\n#EXTINF:1,\nfile:///etc/passwd\n#EXT-X-ENDLIST\n")
    refused(lambda: list(video_files.frames(file)), "not a video that FFmpeg can read")


# ---- text: nesting, size, aliases ----


@pytest.mark.slow
def test_endless_nesting(tmp_path: Path) -> None:
    deep = b'{"a":' * NEST
    (tmp_path / "cards").mkdir()
    (tmp_path / "recipe.toml").write_bytes(b"")
    for name in ("flow.json", "import.json", "run.json", "m.json", "zarr.json"):
        (tmp_path / name).write_bytes(deep)
    refused(lambda: flow_record.read_metadata(tmp_path), "not a JSON file")
    refused(lambda: read_stride(tmp_path), "not a JSON file")
    refused(lambda: run_inputs.read_run_record(tmp_path), "not a JSON file")
    refused(lambda: weights_io.locate(tmp_path), "not a JSON file")
    refused(lambda: read_manifest(tmp_path / "m.json"), "not a JSON file")
    refused(lambda: reader.Store(str(tmp_path)), "not JSON")
    lists = b"x = " + b"[" * NEST
    (tmp_path / "cards/x.toml").write_bytes(lists)
    (tmp_path / "r.toml").write_bytes(lists)
    (tmp_path / "a.yml").write_bytes(b"sequences: " + b"[" * 20_000)
    refused(lambda: card.load_cards(tmp_path), "not a valid TOML file")
    refused(
        lambda: choose_stages("dbsnet", [], [], None, tmp_path / "r.toml"), "not a valid TOML file"
    )
    refused(
        lambda: score_attributes.read_attributes(tmp_path / "a.yml"), "expected the official list"
    )
    debug = models.stages("dbsnet")["debug"]
    refused(lambda: recipe.override(debug, ["optim.lr=" + "[" * NEST]), "expected float")


def test_malformed_events_are_skipped(tmp_path: Path) -> None:
    good = {"stage": "a", "epoch": 0, "step": 0, "loss": 0.5, "lr": 0.1}
    rows = ["[" * NEST, "[1]", '{"loss": 1' + "0" * 400 + ', "lr": 1, "stage": "a"}', "null", ""]
    text = "\n".join([json.dumps(good), *rows])
    (tmp_path / "events.jsonl").write_text(text)
    (stage,) = report_runs.read_curves(tmp_path / "events.jsonl")
    assert (stage["steps"], stage["loss"]) == (1, [0.5])
    run_folder.truncate_events(tmp_path, ["a"], Position(0, 0, 1))
    assert (tmp_path / "events.jsonl").read_text() == json.dumps(good) + "\n"


@pytest.mark.slow
def test_a_run_with_malformed_values(tmp_path: Path) -> None:
    (tmp_path / "checkpoints").mkdir()
    (tmp_path / "checkpoints/last.pt").write_bytes(b"")
    for stages_ in ("x", {"a": 1}, [["x" * 5000]], ["../../x"], [None], 7):
        note = {"stages": stages_, "initial_weights": {"fle": 1}}
        (tmp_path / "run.json").write_text(json.dumps(note))
        assert weights_io.locate(tmp_path).name == "last.pt"
        assert reproduce.list_commands([], [], [tmp_path], [])[0]["command"].startswith("vsodpipe")


def test_yaml_aliases_cannot_grow_to_billions(tmp_path: Path) -> None:
    lines = ["a0: &a0 [x, x, x, x, x, x, x, x, x, x]"]
    lines += [f"a{n}: &a{n} [{', '.join([f'*a{n - 1}'] * 10)}]" for n in range(1, 12)]
    lines += ["sequences:", "- name: *a11", "  attributes: [AC]"]
    (tmp_path / "a.yml").write_text("\n".join(lines))
    refused(
        lambda: score_attributes.read_attributes(tmp_path / "a.yml"), "expected the official list"
    )
    with open(tmp_path / "a.yml", "wb") as file:
        file.truncate(score_attributes.MAX_BYTES + 1)
    refused(lambda: score_attributes.read_attributes(tmp_path / "a.yml"), "larger than the limit")


def test_a_record_has_a_limit(tmp_path: Path) -> None:
    with open(tmp_path / "flow.json", "wb") as file:
        file.truncate(2**40)  # takes no space on the disk
    refused(lambda: flow_record.read_metadata(tmp_path), "larger than the limit of 67108864 bytes")


# ---- archives ----


def test_tar_headers_that_unpack_to_a_huge_size(tmp_path: Path) -> None:
    """tarfile reads names and properties of any length into memory."""
    for kind in (tarfile.XHDTYPE, tarfile.GNUTYPE_LONGNAME, tarfile.XGLTYPE):
        for first in (True, False):
            buffer = io.BytesIO()
            with tarfile.open(fileobj=buffer, mode="w") as archive:
                if not first:
                    archive.addfile(tarfile.TarInfo("a"))
                info = tarfile.TarInfo("x")
                info.type, info.size = kind, 2**30
                archive.fileobj.write(info.tobuf())  # type: ignore[union-attr]
                archive.fileobj.write(bytes(2**22))  # type: ignore[union-attr]
            file = tmp_path / "x.tar.gz"
            file.write_bytes(gzip.compress(buffer.getvalue(), 1))
            assert io_archive.is_archive(file) is not first
            refused(lambda file=file: io_archive.list_members(file), "damaged archive")


def test_zip_bombs(tmp_path: Path) -> None:
    file, out = tmp_path / "x.zip", tmp_path / "out"
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("a.png", bytes(2**24))
    honest = file.read_bytes()
    refused(lambda: io_archive.extract_archive(file, out, Reporter(True)), "exceeds the size limit")
    file.write_bytes(honest.replace(struct.pack("<I", 2**24), struct.pack("<I", 99)))
    refused(lambda: io_archive.extract_archive(file, out, Reporter(True)))
    assert files_below(tmp_path) == {"x.zip"}


# ---- stores ----


def changed(store: Path, change: Callable[[dict[str, Any]], object]) -> str:
    """Change the attributes in a store's zarr.json; return the store."""
    root = json.loads((store / "zarr.json").read_text())
    change(root["attributes"])
    (store / "zarr.json").write_text(json.dumps(root))
    return str(store)


@pytest.mark.parametrize("change", ["flow_vectors", "flow"])
def test_a_store_that_does_not_state_its_kind_of_flow(
    packed: Path, tmp_path: Path, change: str
) -> None:
    url = changed(packed, lambda attributes: attributes.pop(change))
    if change == "flow":
        store_unpack.unpack(reader.Store(url), tmp_path / "out", Reporter(quiet=True))
        assert not list((tmp_path / "out").rglob("flow.json"))
    else:
        refused(lambda: reader.Store(url), "flow_vectors: Field required")


@pytest.mark.parametrize("name", ["../../out", "/tmp/x", "..", "a/b", "a\\b", "\x1b[2J", "x" * 300])
@pytest.mark.parametrize("where", ["dataset", "video", "frame"])
def test_names_in_a_store_cannot_lead_outside(
    packed: Path, tmp_path: Path, name: str, where: str
) -> None:
    if where == "dataset":
        changed(packed, lambda held: held.update(dataset=name))
    elif where == "video":
        changed(packed, lambda held: held["videos"].__setitem__(0, name))
    elif len(name) > 255:
        return  # all names have the length of the longest
    else:
        rename_frame(packed, name)
    before = files_below(tmp_path)
    target = tmp_path / "one/two/three"
    refused(lambda: store_unpack.unpack(reader.Store(str(packed)), target, Reporter(True)))
    assert files_below(tmp_path) == before


def rename_frame(store: Path, name: str) -> None:
    """Rename every frame of a store, with a correct checksum."""
    data = flow_raw.encode_names([name] * len(reader.Store(str(store)))).tobytes()
    crc = shards.crc32c(data).to_bytes(shards.CRC_BYTES, "little")
    (store / "frame_name/c/0/0").write_bytes(data + crc)


def test_frames_of_terabytes(packed: Path) -> None:
    def grow(held: dict[str, Any]) -> None:
        held["groups"][0]["size"] = [65536, 65536]

    refused(lambda: reader.Store(changed(packed, grow)), "65536x65536 pixels")


@pytest.mark.parametrize("length", [2**20, 2**40, 2**62])
def test_a_chunk_that_claims_a_huge_size(packed: Path, length: int) -> None:
    opened = reader.Store(str(packed))
    file = packed / "gt/c/0/0/0"
    data = file.read_bytes()
    size = shards.count_index_bytes(opened.groups[0].shard)
    index = np.frombuffer(data[-size : -shards.CRC_BYTES], "<u8").copy().reshape(-1, 2)
    index[0] = 0, length
    table = index.tobytes()
    end = table + shards.crc32c(table).to_bytes(shards.CRC_BYTES, "little")
    file.write_bytes(data[:-size] + end)
    refused(lambda: opened.read(0, 0, "gt"), "corrupt")


@pytest.mark.parametrize("codec", ["zstd", "lz4", "zlib", "jpeg"])
def test_chunks_that_unpack_to_a_huge_size(codec: shards.Codec) -> None:
    out = np.empty((8, 8, 3), np.uint8)
    if codec == "jpeg":
        bomb = huge_pictures()["jpeg"]
    else:
        many = np.zeros(2**26, np.uint8)
        kinds = {
            "zstd": numcodecs.Zstd(),
            "lz4": numcodecs.Blosc("lz4"),
            "zlib": numcodecs.Zlib(9),
        }
        bomb = bytes(kinds[codec].encode(many))
    with little_memory(2**25), pytest.raises(ValueError):
        shards.decode_into(bomb, codec, out)


@pytest.fixture(scope="module")
def hdf5(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    """A store in HDF5."""
    seeds, _ = TARGETS["store-hdf5"].make(tmp_path_factory.mktemp("hdf5"))
    return seeds[0]


@pytest.mark.slow
def test_hdf5_that_points_elsewhere_or_claims_terabytes(tmp_path: Path, hdf5: bytes) -> None:
    file, other = tmp_path / "y.h5", tmp_path / "other.h5"

    def damage(change: Callable[[Any], None]) -> None:
        file.write_bytes(hdf5)
        with h5py.File(file, "r+") as opened:
            change(opened)
        refused(lambda: reader.Store(str(file)), str(file))

    other.write_bytes(hdf5)

    def link(opened: Any) -> None:
        del opened["source_frame"]
        opened["source_frame"] = h5py.ExternalLink(str(other), "source_frame")

    def outside(opened: Any) -> None:
        del opened["source_frame"]
        opened.create_dataset(
            "source_frame", (5,), "int32", external=[("/etc/passwd", 0, h5py.h5f.UNLIMITED)]
        )

    def huge(opened: Any) -> None:
        del opened["source_frame"]
        opened.create_dataset("source_frame", (2**40,), "int32", chunks=(2**20,))

    for change in (link, outside, huge):
        damage(change)


@pytest.mark.slow
def test_hdf5_that_crashes_the_library(
    tmp_path: Path, hdf5: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With one more letter in an attribute, libhdf5 2.0 hangs when opening the file."""
    monkeypatch.setattr(hdf5_format, "TRIAL_SECONDS", 1)
    garbled, good = tmp_path / "garbled.h5", tmp_path / "good.h5"
    garbled.write_bytes(hdf5.replace(b"frame\0\0\0\x10", b"framee\0\0\0\x10", 1))
    refused(lambda: reader.Store(str(garbled)), str(garbled))
    libraries = tmp_path / "libraries"  # for the trial process; here h5py is already loaded
    monkeypatch.setenv("PYTHONPATH", str(libraries))
    libraries.mkdir()
    good.write_bytes(hdf5)
    (libraries / "h5py.py").write_text("def File(*_):\n    while True:\n        pass\n")
    hangs = "corrupt store: the HDF5 library hangs when reading it"
    refused(lambda: reader.Store(str(good)), hangs)
    monkeypatch.setattr(hdf5_format, "TRIAL_SECONDS", 60)
    (libraries / "h5py.py").write_text("import os\ndef File(*_):\n    os.kill(os.getpid(), 11)\n")
    crashes = "corrupt store: the HDF5 library crashes when reading it"
    refused(lambda: reader.Store(str(good)), crashes)
    monkeypatch.delenv("PYTHONPATH")
    tried = []
    real = subprocess.run
    monkeypatch.setattr(subprocess, "run", lambda *a, **k: (tried.append(a), real(*a, **k))[1])
    for _ in range(2):
        assert len(reader.Store(str(good))) == 5
    assert len(tried) == 1, "the file was tried more than once"


@pytest.mark.slow
def test_a_slow_import_of_h5py_is_no_hanging_file(
    tmp_path: Path, hdf5: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(hdf5_format, "TRIAL_SECONDS", 1)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    (tmp_path / "h5py.py").write_text(
        "import time\nend = time.process_time() + 2\nwhile time.process_time() < end:\n    pass\n"
    )
    (tmp_path / "good.h5").write_bytes(hdf5)
    assert len(reader.Store(str(tmp_path / "good.h5"))) == 5


def test_raw_flow_must_be_zarr_3(tmp_path: Path) -> None:
    """Arrays of format 2 can name any filter, and one of these loads pickles."""
    group = zarr.open_group(tmp_path / flow_raw.STORE, mode="w", zarr_format=2)
    group.create_array("flow", data=np.ones((1, 2, 4, 6), np.int16), chunks=(1, 2, 4, 6))
    group.create_array("frame_name", data=flow_raw.encode_names(["0"]))
    refused(lambda: flow_raw.open_raw_flow(tmp_path), "not readable as raw flow")


@pytest.fixture
def raw_flow(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Raw flow of one frame, in a small shard."""
    monkeypatch.setattr(flow_raw, "SHARD_BYTES", 1000)
    made = flow_raw.RawFlowWriter(tmp_path, "t -> t+1", "none")
    made.put(Entry(0, "00000", np.ones((4, 6, 2), np.float32), 1.0, "x"))
    made.finish(lambda task: task())


@pytest.mark.usefixtures("raw_flow")
def test_a_damaged_shard_of_raw_flow(tmp_path: Path) -> None:
    names, array = flow_raw.open_raw_flow(tmp_path)
    assert names == ["00000"] and (flow_raw.read_entry(tmp_path, array, 0) == 64).all()
    (shard,) = (f for f in (tmp_path / flow_raw.STORE / "flow/c").rglob("*") if f.is_file())
    shard.write_bytes(shard.read_bytes()[:-1] + b"x")
    refused(lambda: flow_raw.read_entry(tmp_path, array, 0), "corrupt flow")


@pytest.mark.usefixtures("raw_flow")
def test_raw_flow_that_claims_terabytes(tmp_path: Path) -> None:
    assert flow_raw.is_complete(tmp_path)
    file = tmp_path / flow_raw.STORE / "frame_name/zarr.json"
    node = json.loads(file.read_text())
    node["shape"] = [2**20, 2**20]
    node["chunk_grid"]["configuration"]["chunk_shape"] = [2**20, 2**20]
    file.write_text(json.dumps(node))
    refused(lambda: flow_raw.open_raw_flow(tmp_path), "Delete it and run vsodpipe flow again")


@pytest.mark.usefixtures("raw_flow")
def test_raw_flow_in_shards_of_nothing(tmp_path: Path) -> None:
    file = tmp_path / flow_raw.STORE / "flow/zarr.json"
    node = json.loads(file.read_text())
    node["shape"][0] = node["chunk_grid"]["configuration"]["chunk_shape"][0] = 0
    file.write_text(json.dumps(node))
    refused(lambda: flow_raw.open_raw_flow(tmp_path), "Delete it and run vsodpipe flow again")


# ---- weights ----


def test_tensors_of_terabytes(tmp_path: Path) -> None:
    """One stored number can stand for any number of values; no memory is allocated for them."""
    file = tmp_path / "x.pt"
    torch.save({"a": torch.zeros(1).expand(2**40)}, file)
    with little_memory():
        found = identify.identify_weights(file)
        assert found.parameters == 2**40 and not found.loads
    old = io.BytesIO()
    torch.save({"a": torch.zeros(4)}, old, _use_new_zipfile_serialization=False)
    data = old.getvalue()
    file.write_bytes(data)
    assert weights_io.load(file)["a"].shape == (4,)
    file.write_bytes(data.replace(struct.pack("<q", 4), struct.pack("<q", 2**42)))
    refused(lambda: weights_io.load(file), "not a checkpoint of plain tensors")


def test_weights_that_unpack_to_a_huge_size(tmp_path: Path) -> None:
    """torch never compresses its archives, but would unpack compressed ones."""
    plain, file = tmp_path / "plain.pt", tmp_path / "x.pt"
    torch.save({"a": torch.zeros(2**20)}, plain)
    with (
        zipfile.ZipFile(plain) as archive,
        zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as packed,
    ):
        for part in archive.infolist():
            packed.writestr(part.filename, archive.read(part))
    assert torch.load(file, weights_only=True)["a"].numel() == 2**20, (
        "torch no longer unpacks this file"
    )
    assert file.stat().st_size < 2**14
    refused(lambda: weights_io.load(file), "torch.save never writes")
    refused(lambda: _hub.read_state_dict(file), "torch.save never writes")
    refused(lambda: weights.load_weights("raft_small", file), "expected a state dict")


def test_masks_with_huge_region_numbers(tmp_path: Path) -> None:
    file = tmp_path / "x.png"
    colours = np.zeros((2, 3, 3), np.uint8)
    colours[1, 2] = 1, 2, 3
    file.write_bytes(images.encode_png(colours))
    found = fbms.read_regions(file)
    assert found.dtype == np.int32 and found[1, 2] == 65536 + 2 * 256 + 3 and not found[0].any()
    dat = tmp_path / "xDef.dat"
    dat.write_text(f"Scale of region 0:\n{'9' * 5000}\nTotal number of labelled frames: 1")
    refused(lambda: fbms.read_mask_index(dat, 5), "expected 1 labelled frames, got 0")
    dat.write_text(
        f"Total number of labelled frames: 1\nFrame number:\n0\nFile name:\na.pgm{'x' * 300}\n"
    )
    refused(lambda: fbms.read_mask_index(dat, 5), "which is missing")


def test_rows_of_one_part(tmp_path: Path) -> None:
    (tmp_path / "x.jpg").write_bytes(images.encode_jpeg(np.zeros((4, 6, 3), np.uint8)))
    (tmp_path / "rows.txt").write_text("x.jpg -\n")
    made = open_source(tmp_path / "rows.txt", start=tmp_path).manifest
    assert made.datasets[0].videos[0].frames[0].img == "x.jpg"
    (tmp_path / "rows.txt").write_text("x.jpg -\n/ -\n")
    refused(lambda: open_source(tmp_path / "rows.txt", start=tmp_path))


@pytest.mark.slow
def test_a_recipe_that_asks_for_a_network_of_terabytes(
    saved: checkpoint.Checkpoint, tmp_path: Path
) -> None:
    content = torch.load(saved.file, weights_only=True)
    content["stage"]["network"]["dim"] = 2**22
    torch.save(content, saved.file)
    with little_memory(2**31), pytest.raises(WeightsError, match="with another shape"):
        checkpoint.build(checkpoint.read(saved.file, "dbsnet"))
    for key, value in (("version", torch.zeros(2)), ("model", torch.zeros(2)), ("stage", [1])):
        torch.save({**content, key: value}, saved.file)
        with pytest.raises(WeightsError):
            checkpoint.read(saved.file, "dbsnet")


# ---- what is printed ----


def test_names_cannot_move_the_cursor(capsys: pytest.CaptureFixture[str]) -> None:
    reporter = Reporter()
    with reporter.task("flow of \x1b[2Jbear", 2, "frame") as counter:
        counter.started -= 60
        counter.advance(2, "loss \x1b]0;x\x07")
    reporter.warn("\x1b[31m")
    printed = capsys.readouterr().err
    assert "\\x1b[2Jbear" in printed and "\x1b" not in printed and "\x07" not in printed


EVIL = "\x1b]0;x\x07\x1b[2J\x9b31m\u202eb|<b>"
"""A name that would set the terminal's title, clear the screen and reverse the text."""


@pytest.mark.slow
def test_every_command_escapes_names(
    vsodpipe: Callable[..., tuple[int, str, str]], tmp_path: Path
) -> None:
    write_video(tmp_path / "datasets/TINY_train" / EVIL, 1, 3)
    write_video(tmp_path / "datasets" / f"TINY{EVIL}_test" / "dice", 2, 3)
    write_video(tmp_path / "clips" / EVIL, 3, 3)
    state = {f"a{EVIL}": torch.zeros(2), "b": torch.zeros(1)}
    torch.save({"model": state, EVIL: 1}, tmp_path / f"w{EVIL[:-3]}.pth")
    map_sets.make_source(tmp_path, {"DAVIS_test": {"camel": [4] * 4}})
    for number in range(4):
        image = tmp_path / f"DAVIS_test/camel/RGB/0000{number}.jpg"
        map_sets.write(image, map_sets.columns(number))
    for method in (f"m{EVIL}", f"n{EVIL}"):
        map_sets.write_maps(tmp_path / "maps" / method / "DAVIS", {"camel": [2, 3, 2, 3]})
    score = "eval maps --manifest made.json"
    every = {
        "datasets": 0,
        f"datasets TINY{EVIL}_test": 0,
        "flow TINY_train --engine dis --preset ultrafast": 0,
        "manifest": 2,
        "manifest TINY_train": 2,
        f"import --own MINE_test clips/{EVIL}/RGB": 0,
        f"import davis clips/{EVIL}": 2,
        f"{score} --compare": 0,
        f"{score} --format csv": 0,
        f"{score} --format latex": 0,
        f"{score} --json": 0,
        f"report maps/m{EVIL} --manifest made.json": 0,
        f"train {EVIL} --manifest made.json": 2,
        f"weights w{EVIL[:-3]}.pth": 2,
        f"predict clips/{EVIL}/RGB --checkpoint w{EVIL[:-3]}.pth": 2,
    }
    for call, expected in every.items():
        code, out, err = vsodpipe(*call.split())
        assert code == expected and "unexpected" not in err, err
        assert (out + err).replace("\n", "").isprintable(), call


def test_an_error_stays_short(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        cli_main._exit(2, "x" * 10**6 + "\n\x1b[2J. Fix it.")
    printed = capsys.readouterr().err
    assert printed.count("\n") == 1 and len(printed) < cli_main.MAX_MESSAGE_LENGTH + 100
    assert printed.endswith("\\x1b[2J. Fix it.\n")
