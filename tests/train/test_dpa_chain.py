"""DPA: weights passed between stages, published files, and all steps from files to maps."""

from collections.abc import Callable
from pathlib import Path

import pytest
import torch

from vsodpipe import models
from vsodpipe.errors import UsageError, WeightsError
from vsodpipe.manifest.source import Source
from vsodpipe.models import checkpoint, recipe
from vsodpipe.models.choose import choose_stages
from vsodpipe.models.networks import dpa
from vsodpipe.models.recipe import Stage
from vsodpipe.train import initial_weights
from vsodpipe.train.settings import Job

Run = Callable[..., tuple[int, str, str]]
SLIM = ["data.size=[32, 48]", "network.width=4"]


def job(source: Source, init: Path | None, *names: str, change: str = "network.width=4") -> Job:
    chosen = choose_stages("dpa", list(names), [*SLIM, change], "none" if init is None else None)
    return Job("dpa", source, chosen, source.file.parent / "run", "cpu", 0, (init,) if init else ())


def written(path: Path, model: str, stage: Stage) -> dict[str, torch.Tensor]:
    """Write a checkpoint of `stage` with weights that differ from all initial ones; return them."""
    torch.manual_seed(7)
    network = models.load(model).build(stage.network)
    checkpoint.save(path, model, stage, network, {}, {})
    return network.state_dict()


def image_stage() -> Stage:
    (stage,) = choose_stages("dpa_pretrain", ["pretrain"], SLIM, "none")
    return stage


@pytest.mark.slow
def test_init_takes_the_image_network_by_either_name(source: Source, tmp_path: Path) -> None:
    """A run of dpa_pretrain is used like the first stage of dpa."""
    (own,) = choose_stages("dpa", ["pretrain"], SLIM, "none")
    begun = {}
    for model, stage in (("dpa_pretrain", image_stage()), ("dpa", own)):
        state = written(tmp_path / model, model, stage)
        network = initial_weights.initialise_network(
            job(source, tmp_path / model, "finetune"), 0, None
        )
        assert isinstance(network, dpa.DPA)
        begun[model] = network.state_dict()
        for key, value in state.items():
            assert torch.equal(begun[model][key], value), key
            if key.startswith("rgb."):
                assert torch.equal(begun[model][key.replace("rgb.", "flow.", 1)], value), key
    torch.testing.assert_close(begun["dpa_pretrain"], begun["dpa"], rtol=0, atol=0)
    images = initial_weights.initialise_network(
        job(source, tmp_path / "dpa_pretrain", "pretrain"), 0, None
    )
    assert torch.equal(images.state_dict()["decoder.head.weight"], state["decoder.head.weight"])


def hollow(name: str) -> dict[str, dict[str, torch.Tensor]]:
    """Return a file with the published keys and shapes, but zeros that take no space."""
    with torch.device("meta"):
        state = models.create(name).state_dict()
    keys = models.published_keys(name, state)
    assert keys is not None
    zeros = {keys[k]: torch.zeros((), dtype=v.dtype).expand(v.shape) for k, v in state.items()}
    return {"model_state_dict": zeros}


@pytest.mark.slow
def test_init_takes_a_published_image_network(source: Source, tmp_path: Path) -> None:
    file = tmp_path / "best_model.pth"
    torch.save(hollow("dpa_pretrain"), file)
    found = checkpoint.read(file, "dpa", dpa.TAKES)
    assert (found.model, found.stage.name) == ("dpa_pretrain", "pretrain")
    with torch.device("meta"):
        initial = models.create("dpa").state_dict()
    begun = dpa.pretrained([found.state_dict], initial)
    assert begun.keys() == initial.keys()
    assert all(value.shape == initial[key].shape for key, value in begun.items())
    with pytest.raises(WeightsError, match="for stage finetune do not fit the network"):
        initial_weights.initialise_network(job(source, file, "finetune"), 0, None)


@pytest.mark.slow
def test_other_weights_are_refused_in_one_line(source: Source, tmp_path: Path) -> None:
    file = tmp_path / "x"
    written(file, "cornet", models.stages("cornet")["debug"])
    with pytest.raises(WeightsError, match="has weights of cornet, expected dpa"):
        initial_weights.initialise_network(job(source, file, "finetune"), 0, None)
    written(file, "dpa_pretrain", image_stage())
    with pytest.raises(WeightsError, match="do not fit the network"):
        initial_weights.initialise_network(job(source, file, "debug"), 0, None)
    with pytest.raises(WeightsError, match="has weights of dpa_pretrain, expected dpa"):
        checkpoint.read(file, "dpa")
    with pytest.raises(UsageError, match="starts from the weights of stage pretrain"):
        initial_weights.initialise_network(job(source, None, "finetune"), 0, None)


def test_the_recipe_balances_youtube_vos(source: Source) -> None:
    finetune = models.stages("dpa")["finetune"]
    assert finetune.data.balanced == {"YouTubeVOS_train": "DAVIS_train"}
    text = recipe.to_toml({"finetune": finetune}, explain=True)
    assert '[finetune.data.balanced]\nYouTubeVOS_train = "DAVIS_train"' in text
    (other,) = choose_stages("dpa", ["debug"], ["data.balanced.A_train=B_train"], None)
    assert other.data.balanced == {"A_train": "B_train"}


@pytest.mark.slow
def test_published_files_at_the_command_line(vsodpipe: Run, source: Source, tmp_path: Path) -> None:
    """`inspect` recognises both networks; `test` refuses the wrong one."""
    for name in ("dpa", "dpa_pretrain"):
        file = tmp_path / f"{name}.pth"
        torch.save(hollow(name), file)
        code, out, _ = vsodpipe("inspect", file, "--json")
        assert code == 0 and f'"network": "{name}"' in out and '"loads": true' in out

    def refused(model: str, file: Path) -> str:
        given = ("--checkpoint", file, "--manifest", source.file, "--out", tmp_path / "maps")
        code, out, err = vsodpipe("test", model, *given)
        assert code == 2 and out == "" and "Traceback" not in err
        assert not (tmp_path / "maps").exists()
        return " ".join(err.split())

    words = "has weights of dpa_pretrain, expected dpa. Use dpa_pretrain"
    assert words in refused("dpa", tmp_path / "dpa_pretrain.pth")
    assert "has weights of dpa, expected" in refused("dpa_pretrain", tmp_path / "dpa.pth")
    less = hollow("dpa_pretrain")
    del less["model_state_dict"]["module.rgb_sq4.0.weight"]
    torch.save(less, tmp_path / "less.pth")
    assert "1 tensors missing: rgb_sq4.0.weight" in refused("dpa_pretrain", tmp_path / "less.pth")


@pytest.mark.slow
def test_the_chain_from_files_to_maps(vsodpipe: Run, source: Source, tmp_path: Path) -> None:
    """The chain in one run, and in one run per network; then maps of the second network."""
    small_too = ["epochs=1", "steps_per_epoch=1", "batch=2", "validate.split=none"]
    sets = [*SLIM, *small_too, 'data.datasets=["TINY_train"]', "data.references=2"]
    options = [x for text in sets for x in ("--set", text)]
    given = ("--manifest", source.file, "--backbone-weights", "none", "--device", "cpu")
    full = ("--stage", "pretrain", "--stage", "finetune")
    code, _, err = vsodpipe("train", "dpa", *given, *full, *options, "--run", tmp_path / "a")
    assert code == 0, err
    again = ("--manifest", source.file, "--stage", "finetune", "--init", tmp_path / "b")
    images = ("--stage", "pretrain", "--run", tmp_path / "b")
    assert vsodpipe("train", "dpa_pretrain", *given, *options[:-2], *images)[0] == 0
    code, _, err = vsodpipe("train", "dpa", *again, *options, "--run", tmp_path / "c")
    assert code == 0, err
    one, two = (checkpoint.read(tmp_path / run, "dpa").state_dict for run in ("a", "c"))
    torch.testing.assert_close(one, two, rtol=0, atol=0)
    code, _, err = vsodpipe(
        "test", "dpa", "--checkpoint", tmp_path / "c", "--manifest", source.file,
        "--out", tmp_path / "maps", "--device", "cpu",
    )  # fmt: skip
    assert code == 0, err
    assert len(list((tmp_path / "maps" / "TINY_test" / "dice").glob("*.png"))) == 5
