"""Published weights: unwrapped, loaded completely or not at all, and written; our own files."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import Tensor, nn

from vsodpipe import models
from vsodpipe.errors import WeightsError
from vsodpipe.io import torch_file
from vsodpipe.models import checkpoint, identify, published_weights, recipe

OPTIONS = {"dim": 8, "heads": 2, "num_frames": 2, "backbone": "mobilevit_xxs"}


@pytest.fixture
def published(
    monkeypatch: pytest.MonkeyPatch,
) -> Iterator[tuple[nn.Module, dict[str, Tensor]]]:
    """A small DBSNet as its authors might publish it: our keys with the prefix `net.`."""
    monkeypatch.setattr(models.load("dbsnet"), "PUBLISHED", ((r"^", "net."),), raising=False)
    published_weights.published_names.cache_clear()
    network = models.create("dbsnet", **OPTIONS)
    yield network, {f"net.{key}": value for key, value in network.state_dict().items()}
    published_weights.published_names.cache_clear()


def same(a: nn.Module, b: nn.Module) -> bool:
    return all(torch.equal(x, y) for x, y in zip(a.parameters(), b.parameters(), strict=True))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("wrapper", "prefix"),
    [([], ""), (["state_dict"], "module."), (["net", "state_dict"], "_orig_mod.module.")],
)
def test_wrappers_and_prefixes_are_removed(
    published: tuple[nn.Module, dict[str, Tensor]], wrapper: list[str], prefix: str
) -> None:
    network, state = published
    content: dict[str, Any] = {f"{prefix}{key}": value for key, value in state.items()}
    for name in wrapper:
        content = {"epoch": 3, name: content}
    found, report = checkpoint.load_published("dbsnet", content, **OPTIONS)
    assert same(found, network) and not found.training
    assert (report.tensors, report.problems) == (len(state), ())


@pytest.mark.slow
def test_exported_weights_have_the_published_keys(
    published: tuple[nn.Module, dict[str, Tensor]], tmp_path: Path
) -> None:
    network, state = published
    checkpoint.save_published(network, tmp_path / "x.pth")
    held = torch.load(tmp_path / "x.pth", weights_only=True)
    assert list(held) == list(state) and all(torch.equal(held[k], state[k]) for k in state)
    assert [p.name for p in tmp_path.iterdir()] == ["x.pth"], "a temporary file is left"
    assert same(checkpoint.load_published("dbsnet", tmp_path / "x.pth", **OPTIONS)[0], network)


@pytest.mark.slow
def test_mismatches_are_listed_and_nothing_is_loaded(
    published: tuple[nn.Module, dict[str, Tensor]],
) -> None:
    _, state = published
    first, second = [key for key in state if state[key].ndim == 4][:2]
    state["extra"] = torch.zeros(1)
    state[second] = state[second][:, :1]
    del state[first]
    with pytest.raises(WeightsError) as raised:
        checkpoint.load_published("dbsnet", state, **OPTIONS)
    said = str(raised.value)
    assert f"1 tensors missing: {first}" in said and "1 tensors unexpected: extra" in said
    assert f"1 tensors with another shape: {second}: expected" in said


def test_endless_wrappers_and_other_contents(tmp_path: Path) -> None:
    endless: dict[str, Any] = {}
    endless["model"] = endless
    for content in (endless, {}, [1], {"state_dict": {"a": 1}}, None):
        assert torch_file.plain_state(content) is None
    torch.save(endless, tmp_path / "x.pt")
    with pytest.raises(WeightsError, match="expected a state dict"):
        identify.identify_weights(tmp_path / "x.pt")
    with pytest.raises(WeightsError, match="expected a checkpoint of vsodpipe train or published"):
        checkpoint.read(tmp_path / "x.pt", None)


@pytest.mark.parametrize(
    ("keys", "expected"),
    [("abc", "dpa_pretrain"), ("ab", "dpa_pretrain"), ("abcd", "dpa"), ("ad", None)],
)
def test_a_file_belongs_to_the_smallest_network_with_most_of_its_keys(
    monkeypatch, tmp_path, keys, expected
):
    tables = {
        name: {key: (key.upper(), (2,)) for key in published_keys}
        for name, published_keys in {"dpa": "abcd", "dpa_pretrain": "abc"}.items()
    }
    monkeypatch.setattr(published_weights, "published_names", tables.get)
    state = {key: torch.randn(2) for key in keys}
    assert getattr(published_weights.examine_published(state), "model", None) == expected
    if len(keys) > 2:
        torch.save(state, tmp_path / "x.pth")
        for names in ([None], [expected], ["dpa", ["dpa_pretrain"]]):
            saved = checkpoint.read(tmp_path / "x.pth", *names)
            assert (saved.model, saved.stage.name) == (expected, models.load(expected).CHAIN[-1])
            torch.testing.assert_close(saved.state_dict, {k.upper(): v for k, v in state.items()})


@pytest.mark.slow
def test_our_checkpoints_contain_recipe_and_versions(tmp_path: Path) -> None:
    stage = models.stages("dbsnet")["debug"]
    stage = recipe.override(stage, ["network.dim=8", "network.heads=2"])
    network = models.load("dbsnet").build(stage.network)
    checkpoint.save(tmp_path / "x.pt", "dbsnet", stage, network, {"step": 3}, {"manifest": "abc"})
    saved = checkpoint.read(tmp_path / "x.pt", "dbsnet")
    assert saved.stage == stage and saved.training == {"step": 3}
    assert saved.provenance.keys() == {"manifest", "vsodpipe", "torch"}
    assert same(checkpoint.build(saved), network)
