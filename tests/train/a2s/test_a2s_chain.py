"""All stages of A2S-v2 on tiny synthetic data: second images, pseudo labels, scores."""

import filecmp
import json
import os
import shlex
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest
import torch

from helpers import small_networks
from helpers.manifests import build_manifests
from helpers.stores import open_reader
from vsodpipe import models, synthetic
from vsodpipe.errors import DataError, UsageError
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.manifest.saving import write_manifest
from vsodpipe.manifest.source import Source, read_manifest
from vsodpipe.models import checkpoint
from vsodpipe.models.recipe import Augment, Data, Stage
from vsodpipe.pack import job as pack_job
from vsodpipe.predict import crf, manifest_maps
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store import reader
from vsodpipe.store.settings import PackSettings
from vsodpipe.stream.loader import Clips
from vsodpipe.train import epoch_loop, overview, run_provenance, step
from vsodpipe.train import job as train_job
from vsodpipe.train import stage_data as train_data
from vsodpipe.train.a2s import chain as a2s_chain
from vsodpipe.train.a2s import chain_options
from vsodpipe.train.packing import pack_missing_stores
from vsodpipe.train.settings import Job

Run = Callable[..., tuple[int, str, str]]
SIZE = (48, 64)
SMALL = ("--stage", "debug", "--set", "steps_per_epoch=2", "--set", "data.size=[64,64]")
ALL = {
    "DUTS_train": None,
    "RGBD-TR_train": "DEPTH",
    "NJUD_test": "DEPTH",
    "VT5000_train": "THERMAL",
    "VT821_test": "THERMAL",
}


def make(root: Path, name: str, second: str | None, gt: bool = True) -> None:
    """Write three stills of one size: frame, mask, and a grey depth or thermal image."""
    rng = np.random.default_rng(sum(map(ord, name)))
    for number in range(3):
        clip = synthetic.make_clip(sum(map(ord, name)) + number, 1, size=SIZE)
        folder, stem = root / name, f"p{number}"
        write_bytes(folder / "RGB" / f"{stem}.jpg", images.encode_jpeg(clip.img[0]))
        mask = clip.gt[0].astype(np.uint8) * 255
        if gt:
            write_bytes(folder / "GT" / f"{stem}.png", images.encode_png(mask))
        if second is not None:
            shape = SIZE if second == "DEPTH" else (*SIZE, 3)
            picture = rng.integers(0, 256, shape, np.uint8)
            write_bytes(folder / second / f"{stem}.png", images.encode_png(picture))


@pytest.fixture
def mini(tmp_path: Path, quiet: Reporter) -> Source:
    """A manifest of the RGB, RGB-D and RGB-T miniatures."""
    root = tmp_path / "datasets"
    for name, second in ALL.items():
        make(root, name, second)
    made = build_manifests([], root, tmp_path / "m", quiet, name="mini")["mini"]
    return read_manifest(write_manifest(made, tmp_path / "m", root)[0])


@pytest.fixture
def small(monkeypatch: pytest.MonkeyPatch) -> None:
    small_networks.use(monkeypatch, "a2s", "midnet")


def stage_of(*names: str, flip: float = 0.0, **data: object) -> Stage:
    debug = models.stages("midnet")["debug"]
    given = {"datasets": names, "inputs": ("img", "depth"), "size": SIZE, **data}
    return replace(debug, data=Data(**given), augment=Augment(flip=flip), batch=2)  # type: ignore[arg-type]


def sample(source: Source, stage: Stage) -> dict[str, torch.Tensor]:
    readers = [open_reader(source, name, stage.data.source) for name in stage.data.datasets]
    clips = Clips(readers, stage)
    batch = clips.batch([(0, 0, number) for number in range(len(clips.anchors))])
    return step.move_to_device(batch, torch.device("cpu"), "midnet", stage.data)


# ---- second pictures


@pytest.mark.slow
def test_depth_belongs_to_its_frame_in_files_and_stores(mini: Source, quiet: Reporter) -> None:
    stage = stage_of("RGBD-TR_train", mean=(0.5, 0.5, 0.5), std=(0.2, 0.2, 0.2))
    split = mini.split("RGBD-TR_train")
    grey = images.read_image(mini.path(str(split.videos[0].frames[0].depth)))
    plain = sample(mini, stage)
    assert plain["depth"].shape == (3, 3, *SIZE) and plain["img"].min() < 0
    expected = torch.from_numpy(grey.transpose(2, 0, 1).copy()) / 255
    torch.testing.assert_close(plain["depth"][0], expected)
    pack_job.pack(
        Dataset(mini, split), f"{mini.root}/RGBD-TR_train.zarr", PackSettings(None), quiet
    )
    for flip in (0.0, 1.0):
        turned = replace(stage, augment=Augment(flip=flip))
        stored = replace(turned, data=replace(turned.data, source="store"))
        for key in ("img", "depth", "gt"):
            files = sample(mini, turned)[key]
            assert torch.equal(files, plain[key].flip(-1) if flip else plain[key]), key
            assert torch.equal(files, sample(mini, stored)[key]), key


def test_a_missing_second_image_is_zero(mini: Source, quiet: Reporter) -> None:
    stage = stage_of(
        "RGBD-TR_train", "VT5000_train", inputs=("img",), aux_inputs=("depth", "flow", "thermal")
    )
    for labels in (True, False):
        given = replace(stage, data=replace(stage.data, labels=labels))
        found = sample(mini, given)
        assert ("gt" in found) == labels
        assert found["depth"][:3].mean() > 0.3 and not found["depth"][3:].any()
        assert found["thermal"][3:].mean() > 0.3 and not found["thermal"][:3].any()
        assert not found["flow"].any()
    chosen = train_data.select_data(stage, mini)
    assert overview.describe_aux_inputs(chosen) == [
        "depth for the loss: RGBD-TR_train",
        "flow for the loss: none",
        "thermal for the loss: VT5000_train",
    ]
    with pytest.raises(DataError, match="needs flow for its loss, but VT5000_train has none"):
        train_data.select_data(
            stage_of("VT5000_train", inputs=("img",), aux_inputs=("flow",)), mini
        )
    with pytest.raises(UsageError, match="and no network input, got depth"):
        stage_of("RGBD-TR_train", aux_inputs=("depth",))


def test_stage_1_needs_no_ground_truth(tmp_path: Path, quiet: Reporter) -> None:
    make(tmp_path / "d", "RGBD-TR_train", "DEPTH", gt=False)
    made = build_manifests([], tmp_path / "d", tmp_path, quiet, name="bare")["bare"]
    source = read_manifest(write_manifest(made, tmp_path, tmp_path / "d")[0])
    stage = models.stages("a2s")["d"]
    assert not stage.data.labels and stage.data.aux_inputs == ("depth",)
    job = Job("a2s", source, (stage,), tmp_path / "run", "cpu", 0)
    small = replace(stage, data=replace(stage.data, size=(32, 32)), batch=1)
    data = train_data.select_data(small, source)
    clips = train_data.open_clips(job, data, pack_missing_stores(job, data, quiet))
    batch = clips.batch([(0, 0, 0)])
    assert len(clips) == 3 and "gt" not in batch and batch["depth"].shape[-3:] == (3, 32, 32)
    with pytest.raises(DataError, match="no frame has ground truth"):
        sample(source, stage_of("RGBD-TR_train"))


# ---- the chain


@pytest.mark.slow
@pytest.mark.usefixtures("small")
def test_the_chain_of_rgb_d(
    mini: Source, tmp_path: Path, vsodpipe: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = tmp_path / "run"
    call = ("train", "a2s-v2", "--task", "d", "--manifest", mini.file, "--run", run, *SMALL)
    code, _, err = vsodpipe(*call)
    assert code == 0, err
    scores = json.loads((run / "scores.json").read_text())["d"]
    assert list(scores) == ["pseudo labels", "stage 2"]
    assert scores["pseudo labels"]["RGBD-TR_train"]["frames"] == 3
    assert 0 <= scores["stage 2"]["NJUD_test"]["mae"] <= 1
    trained = json.loads((run / "stage2-d" / "run.json").read_text())
    assert trained["model"] == "midnet" and [*trained["trained_on"]["debug"]] == ["RGBD-TR_pseudo"]
    student = checkpoint.read(run / "stage2-d", "midnet").stage.data
    assert (student.datasets, student.inputs) == (("RGBD-TR_pseudo",), ("img", "depth"))
    # the labels are a separate data set, with values 0 and 255 at the size of the images
    labelled = read_manifest(run / "pseudo-d" / "pseudo.json")
    (split,) = labelled.manifest.datasets
    for video in split.videos:
        (frame,) = video.frames
        label = images.read_map(labelled.path(str(frame.gt)))
        assert label.shape == SIZE and set(np.unique(label)) <= {0, 255}
        own = next(v for v in mini.split("RGBD-TR_train").videos if v.name == video.name)
        for key in ("img", "depth"):
            linked = Path(labelled.path(str(getattr(frame, key))))
            assert linked.samefile(mini.path(str(getattr(own.frames[0], key)))), key
    whose = json.loads((run / "pseudo-d" / "provenance.json").read_text())["settings"]
    weights = run / "stage1" / "checkpoints" / "last.pt"
    assert whose["checkpoint_sha256"] == run_provenance.hash_file(weights)
    assert whose["crf"]["name"] == "a2s" and whose["crf"]["iterations"] == 10
    assert crf.find("a2s").median == whose["crf"]["median"]
    # all parts exist, so nothing is computed again
    before = {p: p.stat().st_mtime_ns for p in run.rglob("*") if p.name != "scores.json"}
    code, _, err = vsodpipe(*call)
    assert code == 0, err
    assert before == {p: p.stat().st_mtime_ns for p in run.rglob("*") if p.name != "scores.json"}
    monkeypatch.chdir(tmp_path)  # started from another folder, it is the same chain
    code, _, err = vsodpipe("train", "a2s-v2", "--manifest", mini.file, "--resume", "run")
    assert code == 0, err
    code, _, err = vsodpipe(*call, "--set", "optim.lr=0.1")
    assert code == 2 and "has a run with other options" in err
    # the labels alone, with their own command
    alone = (
        "pseudo-labels",
        "--checkpoint",
        run / "stage1",
        "--manifest",
        mini.file,
        "--task",
        "d",
    )
    assert vsodpipe(*alone, "--out", tmp_path / "labels")[0] == 0
    name = "RGBD-TR_pseudo/p0/GT/p0.png"
    made, here = tmp_path / "labels" / name, run / "pseudo-d" / name
    assert made.read_bytes() == here.read_bytes()
    other = (*alone[:-2], "--dataset", "DUTS_train", "--out", "labels")
    assert vsodpipe(*other)[0] == 2 and made.exists()
    assert vsodpipe(*other, "--force")[0] == 0 and not made.exists()
    assert "either --task or --dataset" in vsodpipe(*other, "--task", "d")[2]


@pytest.mark.slow
@pytest.mark.usefixtures("small")
def test_a_chain_that_was_killed_continues(
    mini: Source, tmp_path: Path, quiet: Reporter, monkeypatch: pytest.MonkeyPatch
) -> None:
    assignments = ("steps_per_epoch=1", "data.size=[64,64]", "data.source=files", "relabel_from=0")
    options = chain_options.ChainOptions("t", "debug", assignments)

    def chain(name: str) -> chain_options.Chain:
        return chain_options.Chain(options, mini, tmp_path / name, "cpu", 0, train_job.run)

    whole = a2s_chain.run_parts(chain("whole"), quiet)
    video, calls = manifest_maps._predict_video, []

    def killed(*args: object) -> None:
        calls.append(args)
        if len(calls) == 2:
            raise KeyboardInterrupt
        video(*args)  # type: ignore[arg-type]

    monkeypatch.setattr(manifest_maps, "_predict_video", killed)
    with pytest.raises(KeyboardInterrupt):
        a2s_chain.run_parts(chain("cut"), quiet)
    assert not (tmp_path / "cut" / "pseudo-t" / "pseudo.json").exists()
    assert chain_options.read_options(tmp_path / "cut") == options
    # killed in stage 2 before its first step
    write_bytes(tmp_path / "cut" / "stage2-t" / "checkpoints" / "last.pt", b"half")
    assert a2s_chain.run_parts(chain("cut"), quiet) == whole
    # 1 + the one that was killed, the two left of three, three test maps
    assert len(calls) == 2 + 2 + 3


@pytest.mark.slow
@pytest.mark.usefixtures("small")
def test_the_joint_chain_from_stores(mini: Source, tmp_path: Path, vsodpipe: Run) -> None:
    for name in ("DUTS_train", "RGBD-TR_train", "VT5000_train"):
        split = mini.split(name)
        quiet = Reporter(quiet=True)
        pack_job.pack(
            Dataset(mini, split), f"{mini.root}/{name}.zarr", PackSettings((64, 64)), quiet
        )
    run = tmp_path / "run"
    stores = ("--set", "data.source=store")
    call = ("train", "a2s-v2", "--task", "cdt", "--manifest", mini.file, "--run", run)
    code, _, err = vsodpipe(*call, *SMALL, *stores)
    assert code == 0, err
    assert "thermal for the loss: VT5000_train" in err and "no test set for task c" in err
    first = json.loads((run / "stage1" / "run.json").read_text())
    assert [*first["trained_on"]["debug"]] == ["DUTS_train", "RGBD-TR_train", "VT5000_train"]
    scores = json.loads((run / "scores.json").read_text())
    assert {x: list(found) for x, found in scores.items()} == {
        "c": ["pseudo labels"],
        "d": ["pseudo labels", "stage 2"],
        "t": ["pseudo labels", "stage 2"],
    }
    assert (run / "pseudo-t" / "VT5000_pseudo.zarr").is_dir()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("given", "message"),
    [
        (("a2s-v2",), "a2s-v2 needs --task"),
        (("a2s-v2", "--task", "o"), "task o trains on DAVIS_train, DAVSOD_train"),
        (("a2s-v2", "--task", "x"), "unknown task 'x'"),
        (("a2s-v3", "--task", "d"), "unknown model 'a2s-v3'. Did you mean a2s-v2"),
        (("a2s-v2", "--task", "d", "--compile"), "a2s-v2 does not support --recipe"),
        (("a2s-v2", "--task", "d", "--cluster", "nowhere", *SMALL), "--cluster nowhere"),
        (("a2s-v2", "--task", "d", "--stage", "cpu", *SMALL), "a2s-v2 takes one stage"),
        (("a2s-v2", "--resume", "old"), "--resume uses the saved options"),
        (("a2s-v2", "--task", "d", "--set", "loss_weights.saliency=2", *SMALL), "unknown recipe"),
        (("a2s-v2", "--task", "d", "--set", "loss_weights.boundary=2", *SMALL), "unknown recipe"),
        (("a2s", "--task", "d"), "--task is only for a2s-v2"),
    ],
)
def test_wrong_calls(
    given: tuple[str, ...], message: str, mini: Source, tmp_path: Path, vsodpipe: Run
) -> None:
    run = tmp_path / "run"
    code, _, err = vsodpipe("train", *given, "--manifest", mini.file, "--run", run)
    assert code == 2 and message in err
    assert not run.exists()


def test_two_letter_codes_name_data_sets(mini: Source) -> None:
    assert manifest_maps.choose_datasets(mini, ["de", "te"]) == ["NJUD_test", "VT821_test"]
    assert manifest_maps.choose_datasets(mini, ["DUTS_train"]) == ["DUTS_train"]
    with pytest.raises(UsageError, match="oe"):
        manifest_maps.choose_datasets(mini, ["oe"])


@pytest.mark.slow
@pytest.mark.usefixtures("small")
def test_the_chain_of_video_from_stores_and_files(
    with_flow: Path, tmp_path: Path, vsodpipe: Run
) -> None:
    """With flow, and frames larger than the input of the network, results are identical."""
    for kind in ("train", "test"):
        (with_flow / f"TINY_{kind}").rename(with_flow / f"DAVIS_{kind}")
    (with_flow / "DAVIS_test/dice/GT/00002.png").unlink()  # sparse masks are evaluated too
    quiet = Reporter(quiet=True)
    made = build_manifests([], with_flow, tmp_path / "m", quiet)["davis"]
    source = read_manifest(write_manifest(made, tmp_path / "m", with_flow)[0])
    split = source.split("DAVIS_train")
    options = PackSettings(None, "lossless")
    pack_job.pack(Dataset(source, split), with_flow / "DAVIS_train.zarr", options, quiet)
    call = ("train", "a2s-v2", "--task", "o", "--manifest", source.file, "--json")
    small = ("--stage", "debug", "--set", "steps_per_epoch=2", "--set", "data.size=[32,48]")
    found = {}
    for kind in ("files", "store", "auto"):
        run = ("--run", f"of {kind}", "--set", f"data.source={kind}")
        code, out, err = vsodpipe(*call, *small, *run)
        assert code == 0, err
        assert "flow for the loss: DAVIS_train" in err
        events = Path(f"of {kind}", "stage2-o", "events.jsonl").read_text().splitlines()
        losses = [json.loads(row)["loss"] for row in events]
        assert len(losses) == 2
        found[kind] = losses, json.loads(out)["scores"]
        assert Path(f"of {kind}", "pseudo-o", "DAVIS_pseudo.zarr").is_dir() == (kind == "store")
    assert found["files"] == found["store"] == found["auto"]
    assert reader.Store("of auto/pseudo-o/DAVIS_pseudo.exact.zarr").is_exact
    assert list(found["store"][1]["o"]) == ["pseudo labels", "stage 2"]
    stored = reader.Store("of store/pseudo-o/DAVIS_pseudo.zarr")
    assert stored.metadata["compression"] == "lossless" and stored.stored == split.videos[0].size
    # a store of another size; the store of the labels gets the same size
    pack_job.pack(
        Dataset(source, split),
        with_flow / "DAVIS_train.zarr",
        PackSettings((40, 56)),
        quiet,
        force=True,
    )
    labelled = read_manifest(Path("of store/pseudo-o/pseudo.json"))
    given = Dataset.from_name(source, "DAVIS_train"), Dataset.from_name(labelled, "DAVIS_pseudo")
    a2s_chain._pack_pseudo_dataset(*given, tmp_path / "like.zarr", quiet)
    assert reader.Store(str(tmp_path / "like.zarr")).stored == (40, 56)


@pytest.mark.slow
def test_errors_appear_at_the_start_and_leave_no_files(
    mini: Source, tmp_path: Path, vsodpipe: Run
) -> None:
    torch.save({"state_dict": {"module.encoder_k.conv1.weight": torch.zeros(1)}}, "moco.pth.tar")
    call = ("train", "a2s-v2", "--task", "d", "--run", "run", *SMALL)
    wrong = ("--backbone-weights", "moco.pth.tar")
    code, _, err = vsodpipe(*call, "--manifest", mini.file, *wrong)
    assert code == 2 and "expected a file of MoCo-v2" in err and not Path("run").exists()
    # stage 1 does not need depth, but stage 2 does; this is reported before stage 1
    split = mini.split("NJUD_test")
    video = split.videos[0].model_copy(
        update={"frames": (replace(split.videos[0].frames[0], depth=None),)}
    )
    lacking = split.model_copy(update={"videos": (video, *split.videos[1:])})
    others = [s for s in mini.manifest.datasets if s is not split]
    changed = mini.manifest.model_copy(update={"datasets": (*others, lacking), "name": "no"})
    file = write_manifest(changed, tmp_path / "m", tmp_path / "datasets")[0]
    code, _, err = vsodpipe(*call, "--manifest", file)
    assert code == 2 and "NJUD_test/p0/p0 has no depth, which midnet takes" in err
    assert not Path("run").exists()


@pytest.mark.slow
@pytest.mark.usefixtures("small")
def test_hints_can_be_pasted(
    mini: Source, tmp_path: Path, vsodpipe: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Folders with spaces are quoted, and the printed command continues the chain."""
    place = tmp_path / "my manifest.json"
    text = json.loads(Path(mini.file).read_text()) | {"root": "datasets"}
    place.write_text(json.dumps(text))
    real, calls = epoch_loop.train_step, []

    def killed(*given: object) -> float:
        calls.append(given)
        if len(calls) == 2:
            raise KeyboardInterrupt
        return real(*given)  # type: ignore[arg-type]

    monkeypatch.setattr(epoch_loop, "train_step", killed)
    call = ("train", "a2s-v2", "--task", "t", "--manifest", place, "--run", "my run", *SMALL)
    code, _, err = vsodpipe(*call)
    assert code == 130
    hint = err.partition("Continue with: ")[2].splitlines()[0]
    words = shlex.split(hint)
    assert words == [
        "vsodpipe",
        *map(str, call[:2]),
        "--manifest",
        str(place),
        "--resume",
        "my run",
    ]
    code, out, err = vsodpipe(*words[1:], "--json")
    assert code == 0, err
    assert json.loads(out)["run"] == "my run" and list(json.loads(out)["scores"]["t"]) == [
        "pseudo labels",
        "stage 2",
    ]
    one = ("train", "midnet", "--manifest", "my run/pseudo-t/pseudo.json", "--stage", "t")
    small = (*SMALL[2:], "--set", "network.width=8", "--set", "epochs=2", "--set", "batch=2")
    calls.clear()
    code, _, err = vsodpipe(*one, *small, "--run", "it's")
    assert code == 130 and shlex.split(err.partition("with: ")[2])[-2:] == ["--resume", "it's"]
    code, out, _ = vsodpipe(
        *("pseudo-labels", "--checkpoint", "my run/stage1", "--manifest", place, "--task", "t"),
        *("--out", "my labels", "--json"),
    )
    assert code == 0
    made = {"manifest": "my labels/pseudo.json", "frames": {"VT5000_pseudo": 3}}
    assert json.loads(out) == made


@pytest.fixture
def start(mini: Source, vsodpipe: Run, monkeypatch: pytest.MonkeyPatch) -> Run:
    """Starts a chain, which is interrupted when stage 1 begins to train."""
    monkeypatch.setattr(train_job, "train", Mock(side_effect=KeyboardInterrupt))
    return lambda *words: vsodpipe("train", "a2s-v2", "--manifest", mini.file, *words)


def test_the_options_of_a_chain_reach_stage_1(start: Run, tmp_path: Path) -> None:
    Path("moco.pth").touch()
    options = (
        "--backbone-weights",
        "moco.pth",
        "--workers",
        5,
        "--log",
        "wandb",
        "--stage",
        "cdot",
    )
    assert start("--task", "cd", *options, "--cluster", "local:2", "--set", "epochs=3")[0] == 130
    job = train_job.train.call_args.args[0]
    (stage,) = job.stages
    assert (job.workers, job.logs, job.compute.cluster) == (5, ("wandb",), "local:2")
    assert (stage.name, stage.epochs, stage.data.labels) == ("cdot", 3, False)
    assert stage.data.datasets == ("DUTS_train", "RGBD-TR_train")
    assert stage.data.aux_inputs == ("depth",)
    assert stage.network.backbone_weights == str(tmp_path / "moco.pth")


@pytest.mark.slow
@pytest.mark.parametrize(
    "words, stage", [((), "cpu"), (("--set", "epochs=3"), "cpu"), (("--stage", "d"), "d")]
)
def test_a_chain_keeps_its_default_stage(start: Run, words: tuple[str, ...], stage: str) -> None:
    for _ in range(2):
        assert start("--task", "d", "--run", "run", *words)[0] == 130
        assert train_job.train.call_args.args[0].stages[0].name == stage


@pytest.mark.slow
def test_an_interrupted_chain_with_the_same_options_is_named(start: Run) -> None:
    start("--task", "d", "--run", "runs/first")
    start("--task", "t", "--run", "runs/done")
    Path("runs/done/scores.json").touch()
    assert "is an interrupted run" not in start("--task", "t")[2]
    assert "first is an interrupted run" in start("--task", "d")[2]


def test_a_chain_needs_its_own_folder_and_one_process(
    start: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert "already exists" in start("--task", "d", "--run", "datasets")[2]
    start("--task", "d", "--run", "run")
    train_job.train.side_effect = DataError("bad frame")
    assert start("--resume", "run")[0] == 2 and Path("run/chain.json").exists()
    monkeypatch.setenv("WORLD_SIZE", "2")
    monkeypatch.setenv("RANK", "0")
    assert "runs in one process" in start("--task", "d")[2]


@pytest.mark.usefixtures("small")
def test_pseudo_labels_pair_each_image_with_its_prediction(
    mini: Source, vsodpipe: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    stage = models.stages("a2s")["debug"]
    checkpoint.save(Path("a2s.pt"), "a2s", stage, models.create("a2s"), {}, {})
    predict = Mock(wraps=a2s_chain.predict_job.test)
    monkeypatch.setattr(a2s_chain.predict_job, "test", predict)
    files = ("--checkpoint", "a2s.pt", "--manifest", mini.file, "--out", "labels")
    assert vsodpipe("pseudo-labels", *files, "--task", "t", "--batch=3", "--device=cpu")[0] == 0
    options = predict.call_args.args[0]
    assert (options.crf, options.batch, options.device) == ("a2s", 3, "cpu")
    assert options.dataset == ["VT5000_train"]
    pseudo = read_manifest(Path("labels/pseudo.json"))
    pairs = zip(
        mini.split("VT5000_train").videos, pseudo.split("VT5000_pseudo").videos, strict=True
    )
    for original, video in pairs:
        (frame,) = original.frames
        expected = {kind: mini.path(frame.get_file(kind)) for kind in ("img", "thermal")}
        expected["gt"] = f"labels/labels/VT5000_train/{video.name}/{frame.name}.png"
        for kind, file in expected.items():
            assert filecmp.cmp(file, pseudo.path(video.frames[0].get_file(kind)), shallow=False)
        assert Path(pseudo.path(video.frames[0].gt)).samefile(expected["gt"])  # for corrections
    again = ("pseudo-labels", *files, "--dataset", "VT5000_train")
    assert vsodpipe(*again)[0] == 0 and predict.call_count == 1
    copy = Path(pseudo.path(video.frames[0].gt))  # as 0.9.0 wrote it, before a correction
    copy.unlink(), copy.write_bytes(b"uncorrected"), os.utime(copy, (0, 0))
    assert "Copy" not in vsodpipe(*again)[2]  # the copy may be the correction
    os.utime(expected["gt"], (time.time() + 9,) * 2)
    assert f"Copy {expected['gt']} to" in vsodpipe(*again)[2]
    deleted = Path(pseudo.path(pseudo.split("VT5000_pseudo").videos[0].frames[0].gt))
    deleted.resolve().unlink()
    assert vsodpipe(*again)[0] == 0 and deleted.exists()
    predict.reset_mock()
    checkpoint.save(Path("a2s.pt"), "a2s", stage, models.create("a2s"), {}, {})
    assert vsodpipe(*again)[0] == 2
    assert vsodpipe(*again, "--force")[0] == 0 and predict.call_count == 1
