"""One function per parser, which takes an empty folder and returns valid files and the parser.

The function name is the target on the command line; the docstring describes the files.
"""

import io
import json
import random
import re
import shutil
import tarfile
import zipfile
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from importlib import resources
from itertools import islice
from pathlib import Path
from typing import Any
from unittest import mock

import cv2
import numpy as np
import torch
from PIL import Image
from safetensors.torch import save

from fuzz import http_requests
from fuzz.engine import Parser
from vsodpipe import models
from vsodpipe.datasets import card, catalogue
from vsodpipe.datasets.importing import fbms, mask_rules
from vsodpipe.datasets.importing.import_record import read_stride
from vsodpipe.datasets.masks import mask_decoding, mask_survey
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK
from vsodpipe.flows import files as flow_files
from vsodpipe.flows.output import raw as flow_raw
from vsodpipe.flows.output.writers import Entry
from vsodpipe.flows.records import record as flow_record
from vsodpipe.io import archive as io_archive
from vsodpipe.io import images, torch_file
from vsodpipe.io import video as video_files
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest.build import build_folder_split
from vsodpipe.manifest.source import read_manifest
from vsodpipe.models import checkpoint, identify, published_weights, recipe, weights_io
from vsodpipe.models.choose import choose_stages
from vsodpipe.models.networks import _hub
from vsodpipe.pack import job as pack_job
from vsodpipe.report import reproduce
from vsodpipe.report import runs as report_runs
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score import attributes
from vsodpipe.store import hdf5_format, reader, shards
from vsodpipe.store import settings as pack_settings
from vsodpipe.store import unpack as store_unpack
from vsodpipe.train import run_folder
from vsodpipe.train.settings import Position

Made = tuple[Sequence[bytes], Parser]
QUIET = Reporter(quiet=True)
TREE = (
    b"null",
    b"-1",
    b"1e999",
    b"[]",
    b"{}",
    b'"../../x"',
    b'"\\u001b[2J"',
    b"[" * 3000,
    b"9" * 5000,
)
"""Values to put into JSON, TOML and YAML."""


@dataclass(frozen=True)
class Target:
    """A parser to test: the function that prepares it, and words of the file format."""

    name: str
    make: Callable[[Path], Made]
    words: tuple[bytes, ...]


TARGETS: dict[str, Target] = {}
SERVERS = ExitStack()
"""What targets have started. A process that goes on afterwards closes it."""


def target(*words: bytes) -> Callable[[Callable[[Path], Made]], Callable[[Path], Made]]:
    """Add a function to TARGETS under its name, with `-` for `_`."""

    def enter(make: Callable[[Path], Made]) -> Callable[[Path], Made]:
        name = make.__name__.replace("_", "-")
        TARGETS[name] = Target(name, make, words)
        return make

    return enter


def through(file: Path, read: Callable[[Path], object]) -> Parser:
    """Return a parser that writes its input to `file` and calls `read`."""

    def parse(data: bytes) -> None:
        file.write_bytes(data)
        read(file)

    return parse


# ---- text ----


@target(*TREE, b'"videos"', b'"root"', b'"s3://a/b"')
def manifest_json(folder: Path) -> Made:
    """Manifests: JSON."""
    frames = [{"name": str(n), "img": f"a/{n}.jpg", "gt": f"b/{n}.png"} for n in range(2)]
    videos = [{"name": "ball", "size": [48, 64], "frames": frames}]
    flow = {"fingerprint": "x", "engine": {"engine": "dis"}}
    split = {"dataset": "TINY_train", "split": "train", "flow": flow, "videos": videos}
    good = {"version": 1, "name": "tiny", "root": ".", "datasets": [split]}
    return [json.dumps(good).encode()], through(folder / "m.json", read_manifest)


@target(b"\t", b" - ", b"../", b"/dev/zero", b"#", b"s3://", b"\0")
def manifest_rows(folder: Path) -> Made:
    """Manifests: txt rows."""
    for name in ("a/RGB/0.jpg", "a/RGB/1.jpg", "a/GT/0.jpg", "a/FLOW/0.jpg"):
        write_bytes(folder / name, images.encode_jpeg(np.zeros((4, 6, 3), np.uint8)))
    rows = [b"a/RGB/0.jpg - a/FLOW/0.jpg\na/RGB/1.jpg - -\n", b"# x\na/RGB/0.jpg\ta/GT/0.jpg\n"]
    return rows, through(folder / "rows.txt", lambda file: open_source(file, start=folder))


@target(*TREE, b"[splits.x]", b"[[layouts]]", b"{frame}", b"\x1b", b"2020-13-45")
def card_toml(folder: Path) -> Made:
    """Private cards of data sets."""
    entries = resources.files("vsodpipe.cards").iterdir()
    texts = [e.read_bytes() for e in entries if e.name in ("davis.toml", "fbms.toml")]
    assert texts

    def read(file: Path) -> None:
        (made,) = [c for c in card.load_cards(folder).values() if c.file]
        made.get_official_name("bear"), made.list_videos(), made.auxiliary, card.card_to_dict(made)

    (folder / "cards").mkdir()
    # no other card has these splits
    seeds = [re.sub(rb'(?m)^name = "', b'name = "MY', text, count=1) for text in texts]
    return seeds, through(folder / "cards/fuzz.toml", read)


@target(*TREE, b"[debug]", b"optim.lr", b"2020-13-45")
def recipe_toml(folder: Path) -> Made:
    """Recipe files of `train --recipe`."""
    debug = recipe.to_toml({"debug": models.stages("dbsnet")["debug"]}).encode()
    part = b"[debug]\nepochs = 1\n[debug.optim]\nlr = 1e-4\ngroups = {rgb = {lr = 0.1}}\n"
    read = lambda file: choose_stages("dbsnet", [], [], None, file)  # noqa: E731
    return [debug, part], through(folder / "r.toml", read)


@target(*TREE, b"optim.lr=", b"network.", b"data.size=[3, 4]", b"\n", b"2020-13-45")
def assignment(folder: Path) -> Made:
    """`--set key=value`."""
    stage = models.stages("dbsnet")["debug"]

    def parse(data: bytes) -> None:
        recipe.override(stage, [data.decode(errors="surrogateescape")])

    return [
        b"optim.lr=1e-4",
        b"data.size=[3, 4]",
        b"optim.groups.rgb.lr=0.5",
        b"optim.kind=sgd",
    ], parse


@target(
    *TREE,
    b"sequences:",
    b"&a ",
    b"*a",
    b"<<: *a",
    b"!!python/object/apply:os.system [id]",
    b"!!set",
)
def attributes_yaml(folder: Path) -> Made:
    """The list of attributes, db_info.yml."""
    text = (
        b"sequences:\n- name: bear\n  attributes: [AC, BC]\n- {name: bus, attributes: &a [OCC]}\n"
    )
    return [text], through(folder / "db_info.yml", attributes.read_attributes)


# ---- records ----


@target(*TREE, b'"settings"')
def flow_json(folder: Path) -> Made:
    """flow.json beside flow."""
    good = flow_record.add_fingerprint(
        {"engine": {"engine": "dis", "preset": "medium"}, "tail": "backward"}
    )

    def read(file: Path) -> None:
        if record := flow_record.read_metadata(folder):
            flow_record.describe_metadata(record)
            flow_record.get_common_metadata("X", {"a": record, "b": good}, "")

    return [flow_record.make_derived_record(good).dump()], through(folder / "flow.json", read)


@target(*TREE, b'"stride"')
def import_json(folder: Path) -> Made:
    """import.json of a data set."""
    good = json.dumps({"card": "davis", "source": "/x", "stride": 2}).encode()
    return [good], through(folder / "import.json", lambda file: read_stride(folder))


@target(*TREE, b'"stages"', b'"initial_weights"', b'{"file": 1}')
def run_json(folder: Path) -> Made:
    """run.json of a run folder, as read by report and checkpoints."""
    (folder / "checkpoints").mkdir()
    (folder / "checkpoints/last.pt").write_bytes(b"x")
    (folder / "recipe.toml").write_bytes(b"[debug]\n")
    good = {"model": "dbsnet", "stages": ["debug"], "manifest": "m.json", "manifest_sha256": "0"}
    both = [{**good, "initial_weights": "imagenet"}, {**good, "initial_weights": {"file": "a.pt"}}]

    def read(file: Path) -> None:
        weights_io.locate(folder)
        report_runs.read_run_description(folder)
        report_runs.list_fingerprints([], [], [folder])
        reproduce.list_commands([], [], [folder], [])

    return [json.dumps(one).encode() for one in both], through(folder / "run.json", read)


@target(*TREE, b"\n", b'"loss"', b"NaN", b"9" * 400)
def events_jsonl(folder: Path) -> Made:
    """events.jsonl of a run, as read by report and by a resumed run."""
    row = {"stage": "debug", "epoch": 0, "step": 3, "loss": 0.5, "lr": 1e-4}
    good = "".join(json.dumps({**row, "step": n}) + "\n" for n in range(3)).encode()

    def read(file: Path) -> None:
        report_runs.read_curves(file)
        run_folder.truncate_events(folder, ["debug"], Position(0, 0, 2))

    return [good], through(folder / "events.jsonl", read)


# ---- pictures, flow, videos ----


def _pictures() -> list[bytes]:
    """Return small images in all formats of frames, masks and maps."""
    chance = np.random.default_rng(0)
    colour = chance.integers(0, 256, (9, 12, 3), np.uint8)
    made = [
        images.encode_jpeg(colour),
        images.encode_png(colour),
        images.encode_png(colour[..., 0]),
    ]
    palette = Image.fromarray(colour[..., 0] // 64, "P")
    palette.putpalette(list(range(256)) * 3)
    deep = Image.fromarray(colour[..., 0].astype(np.uint16) * 257)
    for picture, kinds in (
        (Image.fromarray(colour), ("JPEG", "PNG", "BMP", "WEBP", "PPM", "TIFF")),
        (Image.fromarray(colour).convert("CMYK"), ("JPEG", "TIFF")),
        (palette, ("PNG", "BMP", "TIFF")),
        (Image.fromarray(colour[..., 0]), ("JPEG", "PNG", "PPM")),
        (Image.fromarray(colour[..., 0] > 99), ("PNG", "PPM", "TIFF")),
        (deep, ("PNG", "TIFF")),
    ):
        for kind in kinds:
            buffer = io.BytesIO()
            picture.save(buffer, kind, **({"progressive": True} if kind == "JPEG" else {}))
            made.append(buffer.getvalue())
    return made


@target(
    b"IHDR",
    b"IDAT",
    b"\xff\xd8",
    b"\xff\xc0",
    b"\xff\xc4",
    b"RIFF",
    b"II*\0",
    b"acTL",
    b"%!PS-Adobe",
)
def picture(folder: Path) -> Made:
    """Frames, masks and maps: JPEG, PNG (palette, 16-bit), BMP, WEBP, PPM, TIFF; all readers."""

    def parse(data: bytes) -> None:
        file = folder / "x.png"
        file.write_bytes(data)
        every: list[Callable[[], object]] = [
            lambda: images.image_size(file),
            lambda: images.read_image(file),
            lambda: images.decode_image(file, data, luma=True),
            lambda: mask_decoding.read_mask(file, WHITE_ON_BLACK),
            lambda: mask_survey.survey_masks([file]),
            lambda: images.read_map(file),
            lambda: mask_survey.survey_masks([file], maps=True),
            lambda: mask_rules.can_copy(WHITE_ON_BLACK, (file,)),
            lambda: fbms.read_regions(file),
            *(
                lambda rule=rule: mask_rules.read_mask_of_size(rule, (file,), (9, 12))
                for rule in (WHITE_ON_BLACK, "half", "maximum", "union", "lossy")
            ),
        ]
        refused = None
        for read in every:
            try:
                read()
            except images.DataError as error:  # some are stricter than others
                refused = error
        if refused is not None:
            raise refused

    def tolerant(data: bytes) -> None:
        if data not in seeds:
            parse(data)
        else:  # 16-bit images are invalid frames, and colour images invalid maps
            images.image_size(folder / "x.png") if (folder / "x.png").write_bytes(data) else None

    seeds = _pictures()
    return seeds, tolerant


@target(b"Frame number:", b"File name:", b"Scale of region 0:", b"../../x", b"9" * 5000)
def fbms_dat(folder: Path) -> Made:
    """The list of regions and masks of FBMS."""
    (folder / "a.pgm").write_bytes(b"P5 2 2 255\n\0\1\2\3")
    text = (
        b"Scale of region 0:\n0\nScale of region 1:\n1\nTotal number of labelled frames: 1\n"
        b"Frame number:\n0\nFile name:\na.pgm\n"
    )

    def read(file: Path) -> None:
        for mask in fbms.read_mask_index(file, 5).values():
            assert mask.parent == folder
            mask_rules.read_mask_of_size("fbms", (mask, file), (2, 2))

    return [text], through(folder / "bearDef.dat", read)


@target(b"PIEH")
def flo(folder: Path) -> Made:
    """Middlebury's .flo."""
    flow_files.write_flo(folder / "x.flo", np.ones((3, 4, 2), np.float32))
    return [(folder / "x.flo").read_bytes()], through(folder / "y.flo", flow_files.read_flo)


@target(b"IHDR", b"IDAT", b"PLTE", b"tRNS")
def kitti(folder: Path) -> Made:
    """KITTI's flow PNG."""
    flow_files.write_kitti(folder / "x.png", np.ones((3, 4, 2), np.float32))
    return [(folder / "x.png").read_bytes()], through(folder / "y.png", flow_files.read_kitti)


@target(
    b"moov",
    b"trak",
    b"stsz",
    b"avih",
    b"strh",
    b"idx1",
    b"mdat",
    b"#EXTM3U\n/etc/passwd\n",
    b"ffconcat version 1.0\nfile /etc/passwd\n",
)
def video(folder: Path) -> Made:
    """Video files: mp4, avi, mkv."""
    seeds = []
    for name, code in (("a.mp4", "mp4v"), ("a.avi", "MJPG"), ("a.mkv", "mp4v")):
        writer = cv2.VideoWriter(str(folder / name), cv2.VideoWriter.fourcc(*code), 10, (32, 24))
        for level in range(3):
            writer.write(np.full((24, 32, 3), 80 * level, np.uint8))
        writer.release()
        seeds.append((folder / name).read_bytes())

    def read(file: Path) -> None:
        assert video_files.length(file) < 2**31
        for frame in islice(video_files.frames(file), 20):
            assert frame.size <= 3 * images.MAX_PIXELS

    return seeds, through(folder / "x.mp4", read)


# ---- archives ----


def _unpacking(folder: Path, file: Path) -> Callable[[Path], None]:
    inside = folder / "inside"

    def read(file: Path) -> None:
        inside.mkdir(exist_ok=True)
        try:
            if io_archive.is_archive(file):
                io_archive.list_members(file)
                io_archive.extract_archive(file, inside / "out", QUIET)
        finally:
            held = {path.name for path in folder.iterdir()}, {p.name for p in inside.iterdir()}
            assert held[0] <= {file.name, "inside"} and held[1] <= {"out"}, f"outside: {held}"
            links = [p for p in inside.rglob("*") if p.is_symlink()]
            assert not links, links
            shutil.rmtree(inside)

    return read


@target(b"PK\1\2", b"PK\3\4", b"PK\5\6", b"../../x", b"/etc/x", b"\xff\xff\xff\xff")
def zip_archive(folder: Path) -> Made:
    """Zip archives of `import`."""
    seeds = []
    for kind in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED, zipfile.ZIP_BZIP2, zipfile.ZIP_LZMA):
        buffer = io.BytesIO()
        with zipfile.ZipFile(buffer, "w", kind) as archive:
            archive.writestr("a/b.txt", b"x" * 50)
            archive.writestr("a/c.txt", b"hello")
        seeds.append(buffer.getvalue())
    return seeds, through(folder / "x.zip", _unpacking(folder, folder / "x.zip"))


@target(b"ustar", b"../../x", b"/etc/x", b"x", b"L", b"K", b"g", b"S", b"7777777777", b"\x80\0\0\0")
def tar_archive(folder: Path) -> Made:
    """Tar archives of `import`, plain and compressed."""
    seeds = []
    for mode, form in (
        ("w", tarfile.PAX_FORMAT),
        ("w", tarfile.GNU_FORMAT),
        ("w:gz", 2),
        ("w:xz", 2),
        ("w:bz2", 2),
    ):
        buffer = io.BytesIO()
        with tarfile.open(fileobj=buffer, mode=mode, format=form) as archive:  # type: ignore[call-overload]
            for name in ("a/b.txt", "a/é" + "c" * 120):
                info = tarfile.TarInfo(name)
                info.size = 5
                archive.addfile(info, io.BytesIO(b"hello"))
        seeds.append(buffer.getvalue())
    parse = through(folder / "x.tar", _unpacking(folder, folder / "x.tar"))
    return seeds, lambda data: parse(_tar_summed(data))


def _tar_summed(data: bytes) -> bytes:
    """Return a tar with correct checksums in its headers."""
    made = bytearray(data)
    for at in range(0, len(data) - 511, 512):
        if data[at + 257 : at + 262] == b"ustar":
            made[at + 148 : at + 156] = b" " * 8
            made[at + 148 : at + 156] = b"%06o\0 " % sum(made[at : at + 512])
    return bytes(made)


# ---- stores ----


def _packed(folder: Path, suffix: str, compression: str = "lossless") -> Path:
    """Pack a synthetic data set of two small videos with flow; return the store."""
    for name, frames in (("ball", 3), ("cube", 2)):
        for number in range(frames):
            image = np.full((8, 10, 3), 20 * number, np.uint8)
            write_bytes(folder / f"TINY_train/{name}/RGB/{number}.png", images.encode_png(image))
            grey = np.where(image[..., 0] > 9, 255, 0).astype(np.uint8)
            write_bytes(folder / f"TINY_train/{name}/GT/{number}.png", images.encode_png(grey))
    split = build_folder_split(catalogue.find("TINY_train", folder), folder, QUIET)
    out = folder / f"t{suffix}"
    container: pack_settings.Container = "hdf5" if suffix == ".h5" else "zarr"
    options = pack_settings.PackSettings((8, 10), compression, container)
    pack_job.pack(Dataset.from_folder(split, folder), out, options, QUIET)
    return out


def _read_store(path: Path, out: Path) -> None:
    opened = reader.Store(str(path))
    opened._confirm = lambda *_: None  # type: ignore[method-assign]  # whoever changes a frame changes its checksum
    for video_ in range(min(len(opened.videos), 3)):
        opened.size(video_), opened.numbers(video_), opened.annotated(video_)
        for key in opened.arrays:
            for frame in range(min(len(opened.frames(video_)), 3)):
                if opened.has(key)[int(opened.offsets[video_]) + frame]:
                    opened.read(video_, frame, key)
    before = {path.name for path in out.parent.iterdir()}
    try:
        store_unpack.unpack(opened, out, QUIET, force=True)
    finally:
        shutil.rmtree(out, ignore_errors=True)
        after = {path.name for path in out.parent.iterdir()}
        assert after <= before | {out.name}, f"outside: {after - before}"


def _store(folder: Path, name: str, change: Callable[[bytes], bytes] = bytes) -> Made:
    path = _packed(folder, ".zarr")
    file = path / name
    good = file.read_bytes()
    (folder / "room").mkdir()

    def parse(data: bytes) -> None:
        file.write_bytes(change(data))
        try:
            _read_store(path, folder / "room/out")
        finally:
            file.write_bytes(good)

    return [good], parse


def _summed(data: bytes) -> bytes:
    body = data[: -shards.CRC_BYTES]
    return body + shards.crc32c(body).to_bytes(shards.CRC_BYTES, "little")


@target(
    *TREE, b'"shape"', b'"groups"', b'"frames"', b'"size"', b"65536", b'"bytes"', b'"../../../x"'
)
def store_json(folder: Path) -> Made:
    """zarr.json of a store."""
    return _store(folder, "zarr.json")


@target(b"../../x", b"/x/", b"\0")
def store_names(folder: Path) -> Made:
    """Frame names of a store, with a correct checksum."""
    return _store(folder, "frame_name/c/0/0", _summed)


@target()
def store_offsets(folder: Path) -> Made:
    """Video offsets of a store, with a correct checksum."""
    return _store(folder, "video_offset/c/0", _summed)


@target(b"\xff" * 16)
def store_shard(folder: Path) -> Made:
    """A shard of a store: frames and index, with correct checksums."""
    length = shards.count_index_bytes(reader.Store(str(_packed(folder, ".zarr"))).groups[0].shard)
    size = (folder / "t.zarr/gt/c/0/0/0").stat().st_size
    shutil.rmtree(folder / "t.zarr")

    def whole(data: bytes) -> bytes:
        data = data.ljust(size, b"\0")[:size]
        return data[:-length] + _summed(data[-length:])

    return _store(folder, "gt/c/0/0/0", whole)


@target(b"\x89HDF", b"OHDR", b"TREE", b"SNOD", b"FRHP", b"\xff" * 8, b'"frames"')
def store_hdf5(folder: Path) -> Made:
    """A store in HDF5."""
    path = _packed(folder, ".h5")
    good = path.read_bytes()
    (folder / "room").mkdir()

    def read(file: Path) -> None:
        with mock.patch.object(hdf5_format, "TRIAL_SECONDS", 2):
            _read_store(file, folder / "room/out")

    return [good], through(path, read)


@target(
    *TREE,
    b'"|O"',
    b'"filters": [{"id": "pickle"}]',
    b'"zarr_format": 2',
    b'"shape"',
    b"99999999999",
)
def raw_flow(folder: Path) -> Made:
    """Raw flow, flow.zarr: the metadata of its arrays."""
    made = flow_raw.RawFlowWriter(folder, "t -> t+1", "none")
    with mock.patch.object(flow_raw, "SHARD_BYTES", 1000):
        for entry in range(3):
            made.put(Entry(entry, f"{entry:05d}", np.ones((4, 6, 2), np.float32), 1.0, "x"))
        made.finish(lambda task: task())
    file = folder / flow_raw.STORE / "flow/zarr.json"

    def read(file: Path) -> None:
        names, array = flow_raw.open_raw_flow(folder)
        flow_raw.read_entry(folder, array, 0)

    return [file.read_bytes()], through(file, read)


# ---- weights ----


def _saved(content: Any, **options: Any) -> bytes:
    buffer = io.BytesIO()
    torch.save(content, buffer, **options)
    return buffer.getvalue()


@target(
    b"PK\1\2",
    b"cos\nsystem\n",
    b"cbuiltins\neval\n",
    b"ctorch._utils\n_rebuild_tensor_v2\n",
    b"R",
    b".",
    b"\xff\xff\xff\x7f",
)
def checkpoint_pt(folder: Path) -> Made:
    """Checkpoints: our own, a plain state dict, and one in the format before torch 1.6."""
    state = {"a.weight": torch.zeros(2, 3), "b": torch.arange(4)}
    content = {
        "format": checkpoint.FORMAT,
        "version": checkpoint.VERSION,
        "model": "dbsnet",
        "stage": recipe.to_dict(models.stages("dbsnet")["debug"]),
        "state_dict": state,
        "training": {"step": 1},
        "provenance": {"flow": {}},
    }
    old = _saved(state, _use_new_zipfile_serialization=False)

    def read(file: Path) -> None:
        loaded = weights_io.load(file)
        weights_io.what(loaded)
        if (plain := torch_file.plain_state(loaded)) is not None:
            published_weights.examine_published(plain)
        if isinstance(loaded, dict) and loaded.get("format") == checkpoint.FORMAT:
            checkpoint.read(file, "dbsnet")

    return [_saved(content), _saved(state), old], through(folder / "x.pt", read)


@target(b'"dtype":"F64"', b'"shape":[99999999999]', b'"data_offsets":[0,99]', b"\xff" * 8)
def safetensors(folder: Path) -> Made:
    """Backbone weights as .safetensors."""
    good = save({"a": torch.zeros(2, 3), "b": torch.ones(4)})
    return [good], through(folder / "x.safetensors", _hub.read_state_dict)


@target(b"PK\1\2", b"cos\nsystem\n", b"\xff\xff\xff\x7f")
def weights_file(folder: Path) -> Made:
    """`vsodpipe inspect FILE`: any file from torch.save."""
    state = {"a.weight": torch.zeros(2, 3)}
    seeds = [_saved({"state_dict": state, "epoch": 3}), _saved({"model": {"net": state}})]
    return seeds, through(folder / "x.pth", identify.identify_weights)


# ---- HTTP ----


@target(b"\r\n", b"Range: bytes=1-2\r\n", b"%2e", b"%2f", b"/../", b"\t", b"Content-Length: 1\r\n")
def range_request(folder: Path) -> Made:
    """Requests for a range, which the server's short way has to answer as its application does."""
    compare = SERVERS.enter_context(http_requests.serve_both_ways(folder))

    def parse(data: bytes) -> None:
        if data.startswith(b"GET /data"):  # the short way takes no other
            compare(data.partition(b"\r\n\r\n")[0][:8000] + b"\r\n\r\n")

    return [http_requests.generate_request(random.Random(seed)) for seed in range(20)], parse
