"""The published recipes in the training loop, on tiny data and small networks."""

import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
import torch
from torch import Tensor

from helpers import small_networks
from helpers.manifests import build_manifests
from helpers.small_networks import Small
from helpers.stills import as_stills
from vsodpipe import models
from vsodpipe.errors import DataError, UsageError
from vsodpipe.manifest.saving import write_manifest
from vsodpipe.manifest.schema import Video
from vsodpipe.manifest.source import Source, read_manifest
from vsodpipe.models import checkpoint, optimisers
from vsodpipe.models.choose import choose_stages
from vsodpipe.models.recipe import Data, Stage
from vsodpipe.predict.inference import frame_predictor as predictor
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stream import loader, transforms
from vsodpipe.stream.sampling import clip_samplers
from vsodpipe.train import initial_weights
from vsodpipe.train import job as train_job
from vsodpipe.train import stage_data as train_data
from vsodpipe.train.packing import pack_missing_stores
from vsodpipe.train.settings import Job

Run = Callable[..., tuple[int, str, str]]
SLIM = [
    'data.datasets=["TINY_train"]',
    "data.size=[64, 64]",
    "epochs=2",
    "steps_per_epoch=1",
    "batch=2",
]


@pytest.fixture
def built(monkeypatch: pytest.MonkeyPatch) -> list[Small]:
    """The networks that are built in place of IANet and SMCF."""
    return small_networks.use(monkeypatch, "ianet", "smcf")


def stages(model: str, *assignments: str) -> tuple[Stage, ...]:
    return choose_stages(model, [], [*SLIM, *assignments], "none")


def job(model: str, source: Source, run: Path, *assignments: str) -> Job:
    return Job(model, source, stages(model, *assignments), run, "cpu", 0)


def rows(run: Path) -> list[dict[str, float]]:
    return [json.loads(row) for row in (run / "events.jsonl").read_text().splitlines()]


def weights(model: str, file: Path) -> dict[str, Tensor]:
    return checkpoint.read(file, model).state_dict


@pytest.mark.slow
@pytest.mark.usefixtures("built")
def test_the_chain_of_smcf_combines_both_pretrainings(source: Source, tmp_path: Path) -> None:
    """Finetuning with almost no learning rate only changes batch norm statistics."""
    run, quiet = tmp_path / "run", Reporter(quiet=True)
    given = job("smcf", source, run, "network.group=2", "epochs=1", "optim.lr=1e-12")
    last = weights("smcf", train_job.train(given, quiet))
    rgb, flow = (weights("smcf", run / "checkpoints" / f"pretrain_{n}.pt") for n in ("rgb", "flow"))
    for key in ("rgb.0.weight", "flow.0.weight"):
        assert torch.allclose(rgb[key], flow[key], atol=1e-9), "equal seeds gave different weights"
    assert not torch.equal(rgb["rgb.1.running_mean"], flow["rgb.1.running_mean"])
    assert torch.allclose(last["rgb.0.weight"], rgb["rgb.0.weight"], atol=1e-9)
    assert [row["stage"] for row in rows(run)] == [stage.name for stage in given.stages]
    assert int(last["rgb.1.num_batches_tracked"]) == 2 * 3, (
        "expected one step for each of three sizes"
    )
    with pytest.raises(UsageError, match="transfer"):
        train_job.train(job("smcf", source, tmp_path / "b", "transfer=all"), quiet)
    assert not (tmp_path / "b").exists()


@pytest.mark.slow
@pytest.mark.usefixtures("built")
def test_the_stages_start_with_the_right_weights(source: Source, tmp_path: Path) -> None:
    """Each stage gets weights that identify the stage before it."""
    run = job("smcf", source, tmp_path / "run", "network.group=2")
    torch.manual_seed(run.stages[1].seed)
    network = models.load("smcf").build(run.stages[1].network)
    origin = {key: value.clone() for key, value in network.state_dict().items()}
    for stage, value in zip(run.stages[:2], (1.0, 2.0), strict=True):
        for tensor in network.state_dict().values():
            tensor.fill_(value)
        file = run.last.with_name(f"{stage.name}.pt")
        checkpoint.save(file, "smcf", stage, network, {}, {})
    begun = initial_weights.initialise_network(run, 1, network.state_dict()).state_dict()
    assert all(torch.equal(value, origin[k]) for k, value in begun.items())
    for key, value in initial_weights.initialise_network(run, 2, None).state_dict().items():
        assert bool((value == (1 if key.startswith("rgb.") else 2)).all()), key
    alone = replace(run, stages=run.stages[2:], run=tmp_path / "other", init=(run.run,))
    pair = [run.last.with_name(f"{stage.name}.pt") for stage in run.stages[:2]]
    apart = replace(alone, init=tuple(pair))
    begun = initial_weights.initialise_network(apart, 0, None).state_dict()
    assert (
        initial_weights.locate_initial_weights(alone)
        == pair
        == initial_weights.locate_initial_weights(apart)
    )
    for key, value in begun.items():
        assert bool((value == (1 if key.startswith("rgb.") else 2)).all()), key
    for wrong in (tuple(pair[::-1]), (pair[1],)):
        with pytest.raises(UsageError, match="has weights of stage pretrain_flow, .* in this"):
            initial_weights.initialise_network(replace(alone, init=wrong), 0, None)
    with pytest.raises(UsageError, match="got 3, but stage finetune needs"):
        initial_weights.initialise_network(replace(alone, init=(*pair, pair[0])), 0, None)
    changed = replace(alone.stages[0], transfer="published")
    begun = initial_weights.initialise_network(
        replace(alone, stages=(changed,)), 0, None
    ).state_dict()
    assert all(bool((value == 1).all()) for value in begun.values())


@pytest.mark.usefixtures("built")
@pytest.mark.parametrize("chain", ["CHAIN", "CPU_CHAIN"])
@pytest.mark.parametrize(
    ("stage_by_file", "repeats", "expected"),
    [
        pytest.param({0: 0, 1: 1, 2: 2, "last": 2}, 1, {2}, id="finished"),
        pytest.param({0: 0, 1: 1, "last": 2}, 1, {2}, id="interrupted in the last stage"),
        pytest.param({2: 2, "last": 2}, 1, {2}, id="only the last stage"),
        pytest.param({0: 0, 1: 1, "last": 1}, 1, {0, 1}, id="only pretrained"),
        pytest.param({0: 0, 1: 1, 2: 2, "last": 2}, 2, {0, 1}, id="named for each stage"),
    ],
)
def test_init_takes_the_result_of_a_run_of_smcf(
    chain, stage_by_file, repeats, expected, source, tmp_path
):
    """The weights of each stage are filled with its index."""
    smcf = models.load("smcf")
    chosen = choose_stages("smcf", getattr(smcf, chain), ["network.backbone_weights=none"], None)
    network = smcf.build(chosen[0].network)
    earlier_run = tmp_path / "earlier"
    for name, index in stage_by_file.items():
        for tensor in network.state_dict().values():
            tensor.fill_(index)
        stem = name if name == "last" else chosen[name].name
        file = earlier_run / "checkpoints" / f"{stem}.pt"
        checkpoint.save(file, "smcf", chosen[index], network, {}, {})
    tuning = Job("smcf", source, chosen[2:], tmp_path / "new", "cpu", 0)
    tuning = replace(tuning, init=(earlier_run,) * repeats)
    begun = initial_weights.initialise_network(tuning, 0, None).state_dict()
    assert {int(tensor.max()) for tensor in begun.values()} == expected


@pytest.mark.usefixtures("built")
def test_init_is_refused_if_a_later_stage_would_drop_its_weights(source, tmp_path, capsys):
    first = job("smcf", source, tmp_path / "first", "network.group=2", "epochs=1", "scales=[1.0]")
    quiet = Reporter(quiet=True)
    train_job.train(first, quiet)
    tuning = replace(first, init=(first.run,), stages=first.stages[2:], run=tmp_path / "tuned")
    train_job.train(tuning, quiet)
    assert "--init" not in capsys.readouterr().err
    again = replace(first, init=(first.run,), run=tmp_path / "again")
    with pytest.raises(UsageError, match=r"pretrain_flow would start again .* --stage finetune$"):
        train_job.train(again, quiet)
    assert not again.run.exists()
    train_job.train(replace(again, init=(first.last.with_name("pretrain_rgb.pt"),)), quiet)


@pytest.mark.slow
@pytest.mark.usefixtures("built")
def test_still_images_train_ianet_with_zero_flow(
    data_root: Path, tmp_path: Path, vsodpipe: Run
) -> None:
    quiet = Reporter(quiet=True)
    made = build_manifests([], data_root, tmp_path, quiet)["tiny"]
    made = made.model_copy(update={"datasets": tuple(map(as_stills, made.datasets))})
    bare = read_manifest(write_manifest(made, tmp_path, data_root)[0])
    given = job("ianet", bare, tmp_path / "run", "optim.step_epochs=[1]")
    data = train_data.select_data(given.stages[0], bare)
    clips = train_data.open_clips(given, data, pack_missing_stores(given, data, quiet))
    sample = loader.to_network_input(
        "ianet", next(loader.loader(clips, epoch=0, start=0, workers=0))
    )
    assert sample["flow"].shape == sample["img"].shape == (2, 3, 64, 64)
    assert not sample["flow"].any() and sample["valid"].shape == (2,)
    train_job.train(given, quiet)
    assert [row["lr"] for row in rows(tmp_path / "run")] == pytest.approx([5e-3, 5e-4])
    out = vsodpipe("test", "ianet", "--checkpoint", "run", "--manifest", bare.file)
    assert out[0] == 0 and len(list((tmp_path / "run" / "maps").rglob("*.png"))) == 5
    with pytest.raises(DataError, match="has no flow"):
        train_job.train(job("ianet", bare, tmp_path / "b", "data.without_flow=refuse"), quiet)


@pytest.mark.slow
@pytest.mark.usefixtures("built")
def test_videos_without_flow_are_not_treated_as_stills(
    data_root: Path, source: Source, tmp_path: Path, vsodpipe: Run
) -> None:
    """Neither in training nor in testing, as their motion would count as 0."""
    quiet = Reporter(quiet=True)
    train_job.train(job("ianet", source, tmp_path / "run"), quiet)
    splits = [
        split.model_copy(update={"flow": None, "videos": tuple(map(_without_flow, split.videos))})
        for split in source.manifest.datasets
    ]
    made = source.manifest.model_copy(update={"datasets": tuple(splits)})
    bare = read_manifest(write_manifest(made, tmp_path / "bare", data_root)[0])
    with pytest.raises(DataError, match="TINY_train has no flow"):
        train_job.train(job("ianet", bare, tmp_path / "b"), quiet)
    code, _, said = vsodpipe("test", "ianet", "--checkpoint", "run", "--manifest", bare.file)
    assert code == 2 and "TINY_test has no flow" in said


def _without_flow(video: Video) -> Video:
    frames = tuple(replace(frame, flow=None) for frame in video.frames)
    return video.model_copy(update={"frames": frames})


def test_smcf_predicts_groups_of_neighbours(
    source: Source, tmp_path: Path, vsodpipe: Run, built: list[Small]
) -> None:
    """A short last group is filled with the frames before it: every frame has a map."""
    module, stage = models.load("smcf"), models.stages("smcf")["debug"]
    checkpoint.save(tmp_path / "x.pt", "smcf", stage, module.build(stage.network), {}, {})
    files = ("--checkpoint", "x.pt", "--manifest", source.file, "--out", "maps")
    assert vsodpipe("test", "smcf", *files)[0] == 0
    assert [2, 2, 2] in [network.batches for network in built]
    assert len(list((tmp_path / "maps").rglob("*.png"))) == 5


@pytest.mark.parametrize(("count", "groups"), [(1, 1), (4, 1), (5, 1), (6, 2), (11, 3)])
def test_groups_of_smcf_cover_a_video(count: int, groups: int) -> None:
    """In training and prediction, groups cover every frame of a video; the last one may overlap."""
    data = models.stages("smcf")["finetune"].data
    assert data.sample == "group" and data.clip == data.predict_frames == 5
    annotated = [True] * count
    starts = clip_samplers.find_group_starts(annotated, data.clip)
    made = [clip_samplers.select_clip(range(count), start, data.clip, 1) for start in starts]
    assert len(made) == groups and all(len(group) == 5 for group in made)
    real = [frame for group in made for frame in set(group)]
    assert set(real) == set(range(count)) and len(real) == min(count, 5) * groups
    predicted = clip_samplers.split_into_windows(count, predictor.group_length(data))
    assert [list(g) for g in predicted] == [list(dict.fromkeys(g)) for g in made]


def test_optimisers_of_the_recipes() -> None:
    with torch.device("meta"):
        network = models.load("ianet").build(models.load("ianet").Options())
    optimiser = optimisers.build_optimiser(network, models.stages("ianet")["train"].optim)
    assert isinstance(optimiser, torch.optim.SGD)
    rest, slow = sorted(optimiser.param_groups, key=lambda group: -group["factor"])
    assert (rest["factor"], slow["factor"]) == (1.0, 0.1) and rest["nesterov"]
    assert rest["weight_decay"] == slow["weight_decay"] == 5e-4, (
        "no weight decay on biases and norms"
    )
    # the published groups also have unused parameters
    assert sum(p.numel() for p in slow["params"]) == 53_194_882 - 1_180_929
    assert sum(p.numel() for p in rest["params"]) == 53_747_172 - 28_830


@pytest.mark.parametrize(
    ("model", "head", "near"),
    [
        ("ianet", "side6", "side"),
        ("smcf", "pred_s", "pred_e"),
        ("dpa", "side1", "side"),
        ("midnet", "score2", "score1"),
        ("a2s", "bondary", "boundary"),
    ],
)
def test_unknown_heads_are_refused_before_data_is_read(
    vsodpipe: Run, source: Source, tmp_path: Path, model: str, head: str, near: str
) -> None:
    file = next(Path(source.root).rglob("*.jpg"))
    file.write_bytes(b"no picture")  # would be an error of its own
    given = ("--manifest", source.file, "--run", tmp_path / "r", "--device", "cpu")
    code, out, err = vsodpipe("train", model, *given, "--set", f"loss_weights.{head}=0.4")
    line = " ".join(err.split())
    assert (code, out) == (2, "") and line.startswith("error: unknown recipe key")
    assert f"loss_weights.{head}'. Did you mean loss_weights.{near}" in line
    assert not (tmp_path / "r").exists()


def test_flow_pictures_are_normalised_as_in_the_recipe() -> None:
    clip = {key: torch.full((1, 3, 2, 2), 255, dtype=torch.uint8) for key in ("img", "flow")}
    data = Data(datasets=(), mean=(0.5, 0.5, 0.5), std=(0.25, 0.25, 0.25))
    plain = transforms.to_float(clip, data)
    both = transforms.to_float(clip, replace(data, normalise_flow=True))
    assert plain["img"].unique().item() == both["flow"].unique().item() == 2
    assert plain["flow"].unique().item() == 1
