"""Training: data of a stage, exact resuming, weights passed between stages, and errors."""

import hashlib
import json
import re
import signal
import tomllib
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
import torch

from helpers.manifests import build_manifests
from helpers.small_job import NETWORK, job, stages
from helpers.stores import pack_train
from vsodpipe import models
from vsodpipe.errors import DataError, UsageError, VsodpipeError, WeightsError
from vsodpipe.manifest.saving import write_manifest
from vsodpipe.manifest.schema import Manifest, dump
from vsodpipe.manifest.source import Source, read_manifest
from vsodpipe.models import checkpoint, recipe
from vsodpipe.models.choose import choose_stages
from vsodpipe.models.recipe import Optim
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.resolve.names import open_source
from vsodpipe.runtime.progress import Reporter
from vsodpipe.store.stored_frames import StoredFrames
from vsodpipe.stream.loader import Clips
from vsodpipe.stream.reading.readers import FileReader
from vsodpipe.stream.sampling import order, shard_window
from vsodpipe.train import data_hashes, epoch_loop, review, run_folder, run_provenance
from vsodpipe.train import job as train_job


def losses(run: Path) -> list[float]:
    return [json.loads(row)["loss"] for row in (run / "events.jsonl").read_text().splitlines()]


def weights(file: Path) -> dict[str, torch.Tensor]:
    return checkpoint.read(file, NETWORK).state_dict


def equal(a: dict[str, torch.Tensor], b: dict[str, torch.Tensor]) -> bool:
    return a.keys() == b.keys() and all(torch.equal(a[key], b[key]) for key in a)


@pytest.mark.slow
def test_a_run_folder_records_its_origin(source: Source, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    printed: list[str] = []
    reporter = Reporter(quiet=True)
    reporter.say = printed.append  # type: ignore[method-assign]
    run = tmp_path / "runs" / "a"
    last = train_job.train(job(source, run, "epochs=2"), reporter)
    assert last == run / "checkpoints" / "last.pt" and (run / "checkpoints" / "debug.pt").is_file()
    assert len(losses(run)) == 2 * 4
    packing, schedule, data, training_j = printed
    assert training_j.startswith("J on 8 training frames: ")
    assert "packing TINY_train" in packing
    assert schedule == (
        f"runs/a: trains {NETWORK}, stage debug, on cpu, fp32: 8 steps in 2 epochs, batch size 2"
    )
    assert re.fullmatch(
        r"data: 9 samples of TINY_train; not in the manifest: DAVIS_train; "
        r"streams from \S+\.zarr; no validation",
        data,
    )
    note = json.loads((run / "run.json").read_text())
    assert {*note["trained_on"]["debug"]["TINY_train"]} == {"ball", "cube"}
    assert note["recipe_also_names"] == {"debug": ["DAVIS_train"]}
    flow = source.split("TINY_train").flow
    assert flow is not None and note["flow"]["TINY_train"] == flow["fingerprint"]
    values = tomllib.loads((run / "recipe.toml").read_text())["debug"]
    assert recipe.stage_from_dict(values, models.load(NETWORK).Options) == stages("epochs=2")[0]
    assert checkpoint.read(run, NETWORK).provenance["manifest_sha256"] == note["manifest_sha256"]


@pytest.mark.slow
def test_a_run_killed_before_its_first_save_keeps_its_initial_weights(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    quiet = Reporter(quiet=True)
    train_job.train(job(source, tmp_path / "a", "steps_per_epoch=1"), quiet)
    whole = job(source, tmp_path / "whole", "seed=3", "steps_per_epoch=2")
    whole = replace(whole, init=(tmp_path / "a",))
    train_job.train(whole, quiet)

    def killed(*_: object) -> float:
        raise KeyboardInterrupt

    real = epoch_loop.train_step
    monkeypatch.setattr(epoch_loop, "train_step", killed)
    run = tmp_path / "run"
    with pytest.raises(KeyboardInterrupt):
        train_job.train(replace(whole, run=run), quiet)
    monkeypatch.setattr(epoch_loop, "train_step", real)
    again = replace(job(source, run), stages=run_folder.read_saved_stages(run, NETWORK, source))
    first, *_, last = sorted((tmp_path / "datasets/TINY_train/ball/GT").iterdir())
    right = first.read_bytes()
    first.write_bytes(last.read_bytes())
    with pytest.raises(DataError, match="frames or masks of TINY_train have changed"):
        train_job.train(again, quiet, resume=True)
    first.write_bytes(right)
    train_job.train(again, quiet, resume=True)
    assert losses(run) == losses(tmp_path / "whole")
    (stage,) = again.stages
    longer = replace(again, stages=(replace(stage, epochs=stage.epochs + 2),))
    with pytest.raises(UsageError, match="recipe.toml has changed .* epochs 1 instead of 3"):
        train_job.train(longer, quiet, resume=True)


@pytest.mark.slow
def test_a_run_continues_with_the_recipe_and_the_store_that_it_began_with(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    quiet, store = Reporter(quiet=True), Path(source.root) / "TINY_train.zarr"
    pack_train(source, store, size=(32, 32))
    begun = job(source, tmp_path / "run", "data.source=store")

    def killed(*_: object) -> float:
        raise KeyboardInterrupt

    with monkeypatch.context() as patched, pytest.raises(KeyboardInterrupt):
        patched.setattr(epoch_loop, "train_step", killed)
        train_job.train(begun, quiet)
    (stage,) = begun.stages
    faster = replace(begun, stages=(replace(stage, optim=replace(stage.optim, lr=0.5)),))
    with pytest.raises(UsageError, match="recipe.toml has changed .*: lr .* instead of 0.5"):
        train_job.train(faster, quiet, resume=True)
    pack_train(source, store, size=(40, 40), force=True)
    with pytest.raises(DataError, match='TINY_train "32x32" instead of "40x40"'):
        train_job.train(begun, quiet, resume=True)
    pack_train(source, store, size=(32, 32), compression="lossless", force=True)
    train_job.train(begun, quiet, resume=True)


@pytest.mark.slow
def test_a_signal_saves_and_stops_after_the_step(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    quiet = Reporter(quiet=True)
    train_job.train(job(source, tmp_path / "whole"), quiet)
    real = epoch_loop.train_step

    def signalled(*arguments: object) -> float:
        loss = real(*arguments)  # type: ignore[arg-type]
        signal.raise_signal(signal.SIGTERM)
        return loss

    monkeypatch.setattr(epoch_loop, "train_step", signalled)
    before = signal.getsignal(signal.SIGTERM)
    run = tmp_path / "run"
    with pytest.raises(KeyboardInterrupt):
        train_job.train(job(source, run), quiet)
    assert signal.getsignal(signal.SIGTERM) == before
    assert len(losses(run)) == 1
    monkeypatch.setattr(epoch_loop, "train_step", real)
    with open(run / "events.jsonl", "a") as events:
        events.write('{"stage": "debug", "epoch": 0, "step": 1, "loss": 9}\n{"stage": "deb')
    again = replace(job(source, run), stages=run_folder.read_saved_stages(run, NETWORK, source))
    train_job.train(again, quiet, resume=True)
    assert losses(run) == losses(tmp_path / "whole"), "rows after the last checkpoint were kept"


@pytest.mark.slow
def test_a_signal_in_the_last_step_of_a_stage_keeps_its_checkpoint(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    real = epoch_loop.train_step

    def signalled(*arguments: object) -> float:
        loss = real(*arguments)  # type: ignore[arg-type]
        signal.raise_signal(signal.SIGINT)
        return loss

    monkeypatch.setattr(epoch_loop, "train_step", signalled)
    run = tmp_path / "run"
    with pytest.raises(KeyboardInterrupt):
        train_job.train(job(source, run, "steps_per_epoch=1"), Reporter(quiet=True))
    assert (run / "checkpoints" / "debug.pt").is_file()


@pytest.mark.slow
def test_two_runs_never_share_a_folder(source: Source, tmp_path: Path) -> None:
    quiet = Reporter(quiet=True)
    train_job.train(job(source, tmp_path / "run"), quiet)
    with pytest.raises(UsageError, match="Continue it with --resume"):
        train_job.train(job(source, tmp_path / "run"), quiet)
    (tmp_path / "mine").mkdir()
    (tmp_path / "mine" / "file").write_text("x")
    with pytest.raises(UsageError, match="already exists"):
        train_job.train(job(source, tmp_path / "mine"), quiet)


def test_stages_of_different_networks_cannot_follow_each_other(
    source: Source, tmp_path: Path
) -> None:
    first, other = stages()[0], stages("network.width=8")[0]
    both = replace(job(source, tmp_path / "r"), stages=(first, replace(other, name="second")))
    with pytest.raises(UsageError, match="second has another network than stage debug"):
        train_job.train(both, Reporter(quiet=True))
    assert not (tmp_path / "r").exists()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("key", "words"),
    [
        ('data.inputs=["img"]', "takes img, flow"),
        ("precision=fp16", "needs CUDA"),
        ("data.source=store", "no such store"),
    ],
)
def test_a_run_that_cannot_start_leaves_nothing(
    source: Source, tmp_path: Path, key: str, words: str
) -> None:
    with pytest.raises(VsodpipeError, match=words):
        train_job.train(job(source, tmp_path / "r", key), Reporter(quiet=True))
    assert not (tmp_path / "r").exists()


@pytest.mark.parametrize("workers", [0, 1])
def test_a_damaged_frame_gives_one_line_with_any_workers(
    source: Source, tmp_path: Path, workers: int
) -> None:
    frame = Path(source.root) / "TINY_train/ball/FLOW/00002.jpg"
    frame.write_bytes(frame.read_bytes()[:-50])
    with pytest.raises(DataError) as error:
        broken = replace(job(source, tmp_path / "r", "epochs=3"), workers=workers)
        train_job.train(broken, Reporter(quiet=True))
    assert str(error.value).startswith(f"{frame}: damaged image")
    assert "\n" not in str(error.value)


def test_stages_pass_their_weights_on(source: Source, tmp_path: Path) -> None:
    first = stages()[0]
    second = replace(first, name="second", optim=Optim(lr=1e-12, min_lr=0, weight_decay=0))
    both = replace(job(source, tmp_path / "run"), stages=(first, second))
    train_job.train(both, Reporter(quiet=True))
    before, after = (
        weights(tmp_path / "run" / "checkpoints" / f"{name}.pt") for name in ("debug", "second")
    )
    for name in ("debug", "second"):
        file = tmp_path / "run" / "checkpoints" / f"{name}.pt"
        assert checkpoint.read(file, NETWORK).stage.name == name
    trained = [key for key in before if key.endswith(("weight", "bias"))]
    assert all(torch.allclose(before[key], after[key], atol=1e-6) for key in trained)


@pytest.mark.slow
def test_init_takes_the_weights_of_another_run(source: Source, tmp_path: Path) -> None:
    quiet = Reporter(quiet=True)
    first = train_job.train(job(source, tmp_path / "a"), quiet)
    still = job(source, tmp_path / "b", "optim.lr=1e-12", "optim.min_lr=0", "seed=5")
    second = train_job.train(replace(still, init=(tmp_path / "a",)), quiet)
    key = "body.weight"
    assert torch.allclose(weights(first)[key], weights(second)[key], atol=1e-6)


def test_a_later_stage_needs_weights(source: Source, tmp_path: Path) -> None:
    chosen = choose_stages("dbsnet", ["finetune"], ['data.datasets=["TINY_train"]'], None)
    late = replace(job(source, tmp_path / "r"), model="dbsnet", stages=chosen)
    with pytest.raises(UsageError, match="starts from the weights of stage pretrain"):
        train_job.train(late, Reporter(quiet=True))
    assert not (tmp_path / "r").exists()


def test_the_chain_is_the_default_and_backbone_weights_go_to_its_start() -> None:
    chain = choose_stages("dbsnet", [], [], "none")
    assert [s.name for s in chain] == ["pretrain", "finetune"]
    assert chain[0].network.backbone_weights is None
    published = choose_stages("dbsnet", [], [], None)
    assert published[0].network.backbone_weights == "imagenet"
    with pytest.raises(UsageError, match="Did you mean finetune"):
        choose_stages("dbsnet", ["finetun"], [], None)


def test_a_key_for_an_unused_dataset() -> None:
    with pytest.raises(UsageError, match="Did you mean data.frame_steps.DAVIS_train?"):
        choose_stages("dbsnet", ["debug"], ["data.frame_steps.DAVIS_trian=[2]"], None)
    with pytest.raises(UsageError, match="data.anchor_stride.DAVIS'"):
        choose_stages("dbsnet", [], ["data.anchor_stride.DAVIS=2"], None)
    # keys for data of another stage or of the original recipe are valid
    pretrain, finetune = choose_stages(
        "dbsnet", [], ["data.anchor_stride.YouTubeVOS_train=3", 'data.datasets=["MINE"]'], None
    )
    assert pretrain.data.anchor_stride == finetune.data.anchor_stride == {"YouTubeVOS_train": 3}


def test_a_manifest_without_the_recipes_data(source: Source, tmp_path: Path) -> None:
    chosen = stages('data.datasets=["OTHER_train"]')
    words = (
        "needs one of OTHER_train.*has TINY_train, TINY_test. "
        "To train on these: --set 'data.datasets=.\"TINY_train\".'"
    )
    with pytest.raises(DataError, match=words):
        train_job.train(replace(job(source, tmp_path / "r"), stages=chosen), Reporter(quiet=True))
    assert not (tmp_path / "r").exists()


def test_a_dataset_without_flow(data_root: Path, tmp_path: Path) -> None:
    quiet = Reporter(quiet=True)
    made = build_manifests([], data_root, tmp_path, quiet)["tiny"]
    bare = read_manifest(write_manifest(made, tmp_path, data_root)[0])
    with pytest.raises(DataError, match="vsodpipe flow TINY_train --data .*then vsodpipe manifest"):
        train_job.train(job(bare, tmp_path / "r"), quiet)


def test_a_last_frame_without_flow(data_root: Path, tmp_path: Path, source: Source) -> None:
    """With `--tail none` the last frame has no flow: an error before anything is written."""
    split = source.split("TINY_train")
    video = split.videos[1]
    frames = (*video.frames[:-1], replace(video.frames[-1], flow=None))
    videos = (split.videos[0], video.model_copy(update={"frames": frames}))
    bare = split.model_copy(
        update={"videos": videos, "flow": {**(split.flow or {}), "tail": "none"}}
    )
    changed = Source(
        source.manifest.model_copy(update={"datasets": (bare,)}), source.file, source.root
    )
    with pytest.raises(DataError, match="frame 11 has no flow .tail none.*--tail backward"):
        train_job.train(job(changed, tmp_path / "r"), Reporter(quiet=True))
    assert not (tmp_path / "r").exists()


@pytest.mark.slow
def test_resume_refuses_another_manifest_or_model(source: Source, tmp_path: Path) -> None:
    run = tmp_path / "run"
    train_job.train(job(source, run), Reporter(quiet=True))
    with pytest.raises(DataError, match="is a run of plainnet, not other"):
        run_folder.read_saved_stages(run, "other", source)
    source.file.write_text(source.file.read_text().replace('"name": "dice"', '"name": "die"'))
    assert run_folder.read_saved_stages(run, NETWORK, read_manifest(source.file))  # test data
    source.file.write_text(source.file.read_text().replace('"name": "ball"', '"name": "orb"'))
    with pytest.raises(DataError, match="is not the manifest"):
        run_folder.read_saved_stages(run, NETWORK, read_manifest(source.file))
    with pytest.raises(DataError, match="not a run folder"):
        run_folder.read_saved_stages(tmp_path, NETWORK, source)


@pytest.mark.slow
def test_a_damaged_run_folder_is_named(source: Source, tmp_path: Path) -> None:
    run = tmp_path / "run"
    train_job.train(job(source, run, "steps_per_epoch=1"), Reporter(quiet=True))
    for name in ("run.json", "recipe.toml"):
        whole = (run / name).read_text()
        for text in ("", "{", "[[", "{}", "[]"):
            (run / name).write_text(text)
            with pytest.raises(DataError, match="run"):
                run_folder.read_saved_stages(run, NETWORK, source)
        (run / name).write_text(whole)
    assert run_folder.read_saved_stages(run, NETWORK, source) == stages("steps_per_epoch=1")


@pytest.fixture
def saved(source: Source, tmp_path: Path) -> Path:
    return train_job.train(job(source, tmp_path / "run"), Reporter(quiet=True))


@pytest.mark.slow
def test_checkpoints_of_other_networks_are_refused(saved: Path, tmp_path: Path) -> None:
    content = torch.load(saved, weights_only=True)
    bad = tmp_path / "bad.pt"

    def refuse(words: str) -> None:
        with pytest.raises(WeightsError, match=words) as error:
            checkpoint.build(checkpoint.read(bad, NETWORK))
        assert str(bad) in str(error.value)

    torch.save({**content, "model": "ianet"}, bad)
    refuse("has weights of ianet, expected plainnet")
    torch.save({**content, "version": 99}, bad)
    refuse("checkpoint version 99")
    torch.save(content["state_dict"], bad)
    refuse("a bare state dict of")
    torch.save([1, 2], bad)
    refuse("a list")
    bad.write_bytes(b"junk")
    refuse("not a checkpoint of plain tensors, or corrupt")
    bad.write_bytes(saved.read_bytes()[:5000])
    refuse("not a checkpoint of plain tensors, or corrupt")
    state = dict(content["state_dict"])
    state["more"] = state.pop(next(iter(state)))
    torch.save({**content, "state_dict": state}, bad)
    refuse("1 tensors missing: .*; 1 tensors unexpected: more")
    with pytest.raises(WeightsError, match="no such checkpoint"):
        checkpoint.read(tmp_path / "none.pt", NETWORK)
    with pytest.raises(WeightsError, match="not a run folder"):
        checkpoint.read(tmp_path, NETWORK)


def test_a_pickle_is_not_executed(tmp_path: Path) -> None:
    class Trap:
        def __reduce__(self) -> tuple:
            return Path.touch, (tmp_path / "executed",)

    torch.save({"format": "vsodpipe-checkpoint", "x": Trap()}, tmp_path / "trap.pt")
    with pytest.raises(WeightsError):
        checkpoint.read(tmp_path / "trap.pt", NETWORK)
    assert not (tmp_path / "executed").exists()


@pytest.mark.slow
@pytest.mark.parametrize("has_lanes", [True, False])
def test_a_run_keeps_the_order_that_it_began_with(
    source: Source, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_lanes: bool
) -> None:
    begun = job(source, tmp_path / "run", "data.window=2", "data.source=files")
    provenance = run_provenance.build_provenance
    frames = []

    def killed(*_: object) -> float:
        raise KeyboardInterrupt

    def build_provenance(*arguments):
        return {k: v for k, v in provenance(*arguments).items() if has_lanes or k != "has_lanes"}

    def note_frames(job, state, batch, position):
        frames.extend(key[1:] for key in batch["key"])
        return real(job, state, batch, position)

    real = epoch_loop.train_step
    monkeypatch.setattr(run_provenance, "build_provenance", build_provenance)
    monkeypatch.setattr(epoch_loop, "train_step", killed)
    with pytest.raises(KeyboardInterrupt):
        train_job.train(begun, Reporter(quiet=True))
    monkeypatch.setattr(epoch_loop, "train_step", note_frames)
    train_job.train(begun, Reporter(quiet=True), resume=True)
    videos = source.split("TINY_train").videos
    names = [(video.name, frame.name) for video in videos for frame in video.frames]
    blocks = np.repeat(np.arange(len(videos)), [len(video.frames) for video in videos])
    options = {
        "shard_ids": blocks,
        "window": 2,
        "batch_size": 2 * has_lanes,
        "shard_group_size": shard_window.SHARD_GROUP_SIZE,
    }
    plan = order.plan_epoch([9], [1], 0, 0, **options)
    assert frames == [names[number] for number in plan.samples[:8]]


@pytest.mark.slow
@pytest.mark.parametrize("window, warns", [(2, True), (8, False), (0, False)])
def test_batch_norm_on_few_lanes_gets_a_warning(source: Source, tmp_path: Path, window, warns):
    settings = job(source, tmp_path, f"data.window={window}", "batch=16", "accumulate=2")
    (stage,) = settings.stages
    warnings: list[str] = []
    run = SimpleNamespace(
        job=settings,
        stage=stage,
        clips=Clips([FileReader(Dataset.from_name(source, "TINY_train"))], stage),
        provenance={"has_lanes": True},
        reporter=SimpleNamespace(warn=warnings.append),
    )
    for network in (torch.nn.BatchNorm2d(1), torch.nn.Conv2d(1, 1, 1)):
        review.warn_of_narrow_batch_norm(run, network)
    assert [line.endswith("--set data.window=8.") for line in warnings] == [True] * warns


@pytest.mark.slow
def test_training_on_a_store_makes_no_object_for_its_frames(source, tmp_path, monkeypatch):
    pack_train(source, tmp_path / "t.zarr", size=(32, 32))
    source = open_source(tmp_path / "t.zarr")
    monkeypatch.setattr(StoredFrames, "list_rows", None)
    begun = job(source, tmp_path / "run", "steps_per_epoch=1", "validate.split=train")
    train_job.train(begun, Reporter(quiet=True))
    assert (begun.run / "checkpoints/best.pt").is_file()
    assert run_folder.read_saved_stages(begun.run, NETWORK, source) == begun.stages


@pytest.mark.slow
def test_a_run_recognises_the_frames_of_its_store(packed):
    source = open_source(packed)
    listed = replace(source, manifest=Manifest.model_validate_json(dump(source.manifest)))
    (split,) = listed.manifest.datasets
    first, *others = split.videos
    fewer = (first.model_copy(update={"frames": first.frames[1:]}), *others)
    changed = replace(listed, manifest=listed.manifest.updated(lambda _: {"videos": fewer}))
    # the entry as earlier releases had it
    left_out = dict.fromkeys(("root", "store", "files", "arrays"), True)
    left_out["videos"] = {"__all__": {"fingerprint", "row"}}
    text = split.model_dump_json(exclude=left_out, exclude_none=True)
    by_text = {"training_data_sha256": hashlib.sha256(text.encode()).hexdigest()}
    by_manifest = {"manifest_sha256": listed.sha256()}
    for started in (data_hashes.build_hash_entries(source, stages()), by_text, by_manifest):
        for data, is_same in ((source, True), (listed, True), (changed, False)):
            assert data_hashes.has_same_data(started, data, stages(), True) == is_same
