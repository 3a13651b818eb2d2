"""The registry, and checks of every network in models/."""

import ast
import dataclasses
import inspect
import re
import subprocess
import sys
import tomllib
from collections.abc import Callable
from pathlib import Path
from typing import Any

import huggingface_hub
import pytest
import timm
import torch
from safetensors.torch import save_file
from torch import Tensor

from helpers import ROOT, skeleton
from helpers.batches import get_debug_stage, get_saliency, has_own_recipes, make_debug_batch
from vsodpipe import models
from vsodpipe.errors import UsageError, WeightsError
from vsodpipe.models import networks, outputs
from vsodpipe.models.networks import dbsnet
from vsodpipe.models.networks._timm import build_encoder
from vsodpipe.models.networks.dbsnet import DBSNet
from vsodpipe.models.recipe import Stage, from_dict, to_toml

README = "models/networks/README.md"
TINY: dict[str, Any] = {"backbone": "mobilevit_xxs", "dim": 16, "depth": 1, "num_frames": 3}


@pytest.fixture(autouse=True)
def seed() -> None:
    torch.manual_seed(0)


@pytest.fixture(params=models.names())
def name(request: pytest.FixtureRequest) -> str:
    result: str = request.param
    return result


def test_names_are_the_public_files_of_the_folder() -> None:
    files = sorted(f.stem for folder in networks.__path__ for f in Path(folder).glob("[!_]*.py"))
    assert models.names() == tuple(files)
    assert "dbsnet" in files


@pytest.mark.slow
def test_listing_names_imports_neither_torch_nor_a_model() -> None:
    code = (
        "import sys, vsodpipe.models as m; m.names();"
        "heavy = ('torch', 'timm', 'vsodpipe.models.networks.dbsnet');"
        "print([k for k in sys.modules if k in heavy])"
    )
    out = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert out.stdout.strip() == "[]"


def test_one_new_file_is_a_new_model(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "novelnet.py").write_text(skeleton(README))
    (tmp_path / "_helper.py").write_text("")
    monkeypatch.setattr(networks, "__path__", [*networks.__path__, str(tmp_path)])
    assert "novelnet" in models.names() and "_helper" not in models.names()
    try:
        net = models.create("novelnet", dilation=2)
        sample = {key: torch.zeros(2, 3, 4, 6) for key in ("img", "flow")}
        logits = net(**sample)
        assert logits.shape == (2, 1, 4, 6)
        sample = {"gt": logits * 0, "valid": torch.ones(2, dtype=torch.bool)}
        assert models.load("novelnet").loss(logits, sample).ndim == 0
        assert list(models.stages("novelnet")) == ["train"]
    finally:
        sys.modules.pop("vsodpipe.models.networks.novelnet", None)


@pytest.mark.slow
def test_the_example_of_the_readme_passes_the_tests_of_all_networks(tmp_path: Path) -> None:
    """Run the default tests that list the networks, and the slow cases of the new one."""
    (name,) = re.findall(r"`(\w+)\.py` is `vsodpipe train", (ROOT / README).read_text())
    assert not (ROOT / f"tests/extra_models/{name}.py").exists()
    if name in models.names():
        pytest.skip("the example is in the folder, so the other tests cover it")
    (tmp_path / f"{name}.py").write_text(skeleton(README))
    listing = re.compile(r"models\.(names|list_built_in)\(\)")
    files = [
        file for file in (ROOT / "tests").rglob("test_*.py") if listing.search(file.read_text())
    ]
    program = (
        "import sys, pytest; from vsodpipe.models import networks; "
        "networks.__path__.append(sys.argv[1]); sys.exit(pytest.main(sys.argv[2:]))"
    )
    selection = ("-m", "not cuda and not checkout", "-k", f"{name} or not slow")
    options = ("-v", "-p", "no:cacheprovider", f"--basetemp={tmp_path / 'runs'}", *selection)
    command = [sys.executable, "-c", program, tmp_path, *options, *files]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0 and f"[{name}] PASSED" in done.stdout, done.stdout[-4000:]


def test_unknown_model_names_the_nearest() -> None:
    with pytest.raises(UsageError, match=r"unknown model 'dbsnett'. Did you mean dbsnet\?"):
        models.load("dbsnett")
    with pytest.raises(UsageError, match="unknown model '_backbones'"):
        models.load("_backbones")


def test_unknown_option_names_the_nearest() -> None:
    with pytest.raises(UsageError, match=r"'num_frame'. Did you mean num_frames\?"):
        models.create("dbsnet", num_frame=3)
    with pytest.raises(UsageError, match="dim: expected int, got 'wide'"):
        models.create("dbsnet", dim="wide")


@pytest.mark.parametrize("name", list(filter(has_own_recipes, models.names())))
def test_options_are_documented_frozen_and_saved_in_toml(name: str) -> None:
    kind = models.load(name).Options
    assert kind.__dataclass_params__.frozen and all(f.kw_only for f in dataclasses.fields(kind))
    body = ast.parse(inspect.getsource(kind)).body[0].body  # type: ignore[attr-defined]
    for field, doc in zip(body, body[1:], strict=False):
        if isinstance(field, ast.AnnAssign):
            assert isinstance(doc, ast.Expr), f"{ast.unparse(field)} has no line of its own below"
    assert from_dict(kind, tomllib.loads(to_toml(kind()))) == kind()


@pytest.mark.slow
@pytest.mark.parametrize("name", list(filter(has_own_recipes, models.names())))
def test_stages_are_complete(name: str) -> None:
    model, stages = models.load(name), models.stages(name)
    assert len(stages) == len(model.STAGES) and "debug" in stages
    assert set(model.CHAIN) <= set(stages) - {"debug"}
    assert len(set(model.LOSSES)) == len(model.LOSSES) > 0
    assert all(set(stage.loss_weights) <= set(model.LOSSES) for stage in stages.values())
    for stage in stages.values():
        assert isinstance(stage.network, model.Options)
        again = from_dict(Stage, tomllib.loads(to_toml(stage)))
        options = from_dict(model.Options, again.network)
        assert dataclasses.replace(again, network=options) == stage


@pytest.mark.slow
def test_debug_stage_starts_without_files_and_trains(name: str, device: str) -> None:
    model, stage = models.load(name), get_debug_stage(name)
    assert getattr(stage.network, "backbone_weights", None) is None
    sample = {k: v.to(device) for k, v in make_debug_batch(stage, model.SAMPLING).items()}
    net = model.build(stage.network).to(device)
    assert net.training
    logits = net(*(sample[key] for key in stage.data.inputs))
    assert not has_own_recipes(name) or next(iter(logits)) == "saliency"
    assert all(x.dtype == torch.float32 for x in outputs.name_heads(logits).values())
    loss = model.loss(logits, sample)
    assert loss.shape == () and loss.dtype == torch.float32 and torch.isfinite(loss)
    loss.backward()
    for key, parameter in net.named_parameters():
        if parameter.requires_grad:  # published files may contain unused weights
            assert parameter.grad is not None and torch.isfinite(parameter.grad).all(), key
    with torch.no_grad():
        maps = get_saliency(net.eval()(*(sample[key] for key in stage.data.inputs)))
    assert maps.shape[:-2] == sample["gt"].shape[:-2]


# ---- losses: what _losses.py computes, through dbsnet (section 4 of its specification)


def loss_of(logits: Tensor, gt: Tensor, valid: Tensor | None = None) -> Tensor:
    names = ("saliency", *dbsnet.SIDES)
    valid = torch.ones(gt.shape[:2], dtype=torch.bool) if valid is None else valid
    return dbsnet.loss(dict.fromkeys(names, logits), {"gt": gt, "valid": valid})


@pytest.mark.usefixtures("there")
def test_loss_by_hand() -> None:
    gt = torch.tensor([1.0, 0.0, 0.0, 0.0]).view(1, 1, 1, 2, 2)
    # p = 0.5 everywhere: BCE log 2; intersection 0.5, union 1 + 2 - 0.5
    one = torch.log(torch.tensor(2.0)) + 1 - 1.5 / 3.5
    assert loss_of(torch.zeros(gt.shape), gt).item() == pytest.approx(2.2 * one.item(), abs=1e-6)
    main_only = dbsnet.loss(
        {"saliency": torch.zeros(gt.shape)}, {"gt": gt, "valid": torch.ones(1, 1).bool()}
    )
    assert main_only.item() == pytest.approx(one.item(), abs=1e-6)


@pytest.mark.parametrize("fill", [0.0, 1.0, None])
@pytest.mark.usefixtures("there")
def test_loss_is_near_zero_when_right_and_finite_when_wrong(fill: float | None) -> None:
    gt = (
        (torch.rand(2, 2, 1, 8, 8) > 0.5).float()
        if fill is None
        else torch.full((2, 2, 1, 8, 8), fill)
    )
    assert 0 <= loss_of(40 * gt - 20, gt).item() < 1e-4
    wrong = loss_of(200 - 400 * gt, gt)
    assert wrong.isfinite() and wrong > 1


@pytest.mark.usefixtures("there")
def test_frames_without_annotation_get_exactly_no_gradient() -> None:
    logits = torch.randn(2, 3, 1, 8, 8, requires_grad=True)
    gt = torch.full((2, 3, 1, 8, 8), torch.nan)  # the values there must not matter
    valid = torch.tensor([[True, False, False], [False, True, True]])
    gt[valid] = 1.0
    value = loss_of(logits, gt, valid)
    (grad,) = torch.autograd.grad(value, logits)
    assert value.isfinite() and not grad[~valid].any() and grad[valid].ne(0).all()
    per_frame = [
        loss_of(logits[b : b + 1, t : t + 1], gt[b : b + 1, t : t + 1]) for b, t in valid.nonzero()
    ]
    assert value.item() == pytest.approx(torch.stack(per_frame).mean().item(), abs=1e-6)


@pytest.mark.usefixtures("there")
def test_batch_without_annotation_gives_a_connected_zero() -> None:
    logits = torch.randn(1, 2, 1, 8, 8, requires_grad=True)
    value = loss_of(logits, torch.zeros(1, 2, 1, 8, 8), torch.zeros(1, 2, dtype=torch.bool))
    (grad,) = torch.autograd.grad(value, logits)
    assert value.item() == 0 and not grad.any()


# ---- weights of the backbones, through the one network that uses them so far


@pytest.fixture(scope="module")
def checkpoint() -> dict[str, Tensor]:
    """The state dict of timm's whole classifier, as in its published files."""
    torch.manual_seed(1)
    model = timm.create_model("mobilevit_xxs", pretrained=False)
    return {k: v.clone() for k, v in model.state_dict().items()}


def tiny(**options: Any) -> DBSNet:
    net = models.create("dbsnet", **(TINY | options))
    assert isinstance(net, DBSNet)
    return net


def loaded(net: DBSNet, checkpoint: dict[str, Tensor]) -> bool:
    kept = [v for k, v in checkpoint.items() if not k.startswith("head.")]
    return all(
        all(torch.equal(a, b) for a, b in zip(encoder.state_dict().values(), kept, strict=True))
        for encoder in net.encoders
    )


@pytest.mark.slow
@pytest.mark.parametrize("shared", [False, True])
@pytest.mark.parametrize("suffix", [".safetensors", ".pth"])
def test_classifier_file_loads_into_every_encoder(
    suffix: str, shared: bool, checkpoint: dict[str, Tensor], tmp_path: Path
) -> None:
    path = tmp_path / f"mobilevit{suffix}"
    (save_file if suffix == ".safetensors" else torch.save)(checkpoint, path)
    net = tiny(backbone_weights=str(path), shared_encoder=shared)
    assert loaded(net, checkpoint)
    assert not loaded(tiny(), checkpoint)


@pytest.mark.slow
def test_file_of_the_encoder_alone_loads(tmp_path: Path) -> None:
    encoder = build_encoder("mobilevit_xxs")
    torch.save(encoder.state_dict(), tmp_path / "encoder.pth")
    net = tiny(backbone_weights=str(tmp_path / "encoder.pth"))
    assert loaded(net, encoder.state_dict())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda s: s.pop("stem.conv.weight"), "1 tensors missing: stem.conv.weight"),
        (lambda s: s.update({"neck.bias": torch.ones(1)}), "1 tensors unexpected: neck.bias"),
        (
            lambda s: s.update({"stem.bn.bias": torch.ones(7)}),
            "1 tensors with another shape: stem.bn",
        ),
    ],
    ids=["missing", "unexpected", "shape"],
)
def test_file_of_another_network_is_refused_with_counts(
    change: Callable[[dict[str, Tensor]], Any],
    message: str,
    checkpoint: dict[str, Tensor],
    tmp_path: Path,
) -> None:
    state = dict(checkpoint)
    change(state)
    path = tmp_path / "other.safetensors"
    save_file(state, path)
    with pytest.raises(
        WeightsError, match=f"{re.escape(str(path))} as weights .*{message}"
    ) as caught:
        tiny(backbone_weights=str(path))
    assert caught.value.exit_code == 2


@pytest.mark.slow
def test_file_without_a_state_dict_is_refused(tmp_path: Path) -> None:
    with pytest.raises(WeightsError, match="no such file: .*nowhere.pth"):
        tiny(backbone_weights=str(tmp_path / "nowhere.pth"))
    for name in ("text.safetensors", "text.pth"):
        (tmp_path / name).write_text("a page that says 404")
        with pytest.raises(WeightsError, match=f"{name} is not a readable"):
            tiny(backbone_weights=str(tmp_path / name))
    torch.save({"epoch": 3, "state_dict": {}}, tmp_path / "run.pth")
    with pytest.raises(WeightsError, match="got one with epoch, state_dict .*run.pth"):
        tiny(backbone_weights=str(tmp_path / "run.pth"))


def test_pickled_code_does_not_run(tmp_path: Path) -> None:
    class Trap:
        def __reduce__(self) -> tuple[Any, ...]:
            return Path.touch, (tmp_path / "ran",)

    torch.save({"stem.conv.weight": Trap()}, tmp_path / "trap.pth")
    with pytest.raises(WeightsError, match="trap.pth is not a readable"):
        tiny(backbone_weights=str(tmp_path / "trap.pth"))
    assert not (tmp_path / "ran").exists()


@pytest.fixture
def hub(monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """A hub without cached files; `asked` records the downloads, `error` or `file` answers."""
    state: dict[str, Any] = {"asked": [], "error": None, "file": None}

    def download(repo: str, file: str, **_: Any) -> str:
        state["asked"].append((repo, file))
        if state["error"]:
            raise state["error"]
        return str(state["file"])

    monkeypatch.setattr(huggingface_hub, "try_to_load_from_cache", lambda *_, **__: None)
    monkeypatch.setattr(huggingface_hub, "hf_hub_download", download)
    return state


@pytest.mark.slow
def test_imagenet_weights_come_from_the_hub(
    hub: dict[str, Any], checkpoint: dict[str, Tensor], tmp_path: Path
) -> None:
    hub["file"] = tmp_path / "model.safetensors"
    save_file(checkpoint, hub["file"])
    assert loaded(tiny(backbone_weights="imagenet"), checkpoint)
    assert hub["asked"] == [("timm/mobilevit_xxs.cvnets_in1k", "model.safetensors")]


@pytest.mark.slow
def test_imagenet_weights_in_the_cache_need_no_network(
    hub: dict[str, Any],
    checkpoint: dict[str, Tensor],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    path = str(tmp_path / "model.safetensors")
    save_file(checkpoint, path)
    monkeypatch.setattr(huggingface_hub, "try_to_load_from_cache", lambda *_, **__: path)
    assert loaded(tiny(backbone_weights="imagenet"), checkpoint)
    assert hub["asked"] == []


@pytest.mark.slow
def test_failed_download_is_an_error_not_a_random_start(hub: dict[str, Any]) -> None:
    hub["error"] = OSError("[Errno -2] Name or service not known")
    with pytest.raises(WeightsError) as caught:
        models.create("dbsnet", backbone_weights="imagenet")
    message = str(caught.value)
    for part in (
        "timm/mobilevit_s.cvnets_in1k",
        "Name or service not known",
        "vsodpipe download --out",
        "--backbone-weights FILE",
        "--backbone-weights none",
    ):
        assert part in message
    assert "\n" not in message and caught.value.exit_code == 2
