"""Your own networks: what the class defines, the defaults, and error messages."""

import sys
from collections.abc import Iterator
from importlib.metadata import EntryPoint
from pathlib import Path

import pytest
import torch
from torch import nn

from vsodpipe import models
from vsodpipe.errors import UsageError, VsodpipeError, WeightsError
from vsodpipe.models import checkpoint, own_file, recipe
from vsodpipe.runtime import plugins

HEAD = "from torch import nn\n\n"
NET = """
class {name}(nn.Module):
    {extra}
    def __init__(self, width: int = 4, kernel=(3, 3), rate: float | None = None, act=nn.ReLU):
        super().__init__()
        self.head = nn.Conv2d(3, 1, kernel, padding="same")
    def forward(self, {takes}):
        return self.head({first})
"""


def net(name: str = "Net", takes: str = "img", extra: str = "") -> str:
    first = takes.split(",")[0]
    return HEAD + NET.format(name=name, takes=takes, first=first, extra=extra)


@pytest.fixture(autouse=True)
def forget(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(models, "_registered", {})
    monkeypatch.setattr(sys, "path", [*sys.path])
    yield
    for name in [n for n in sys.modules if n.startswith("vsodpipe_own_")]:
        del sys.modules[name]


def write(folder: Path, text: str, name: str = "mine.py") -> str:
    (folder / name).write_text(text)
    return str(folder / name)


def test_a_class_defines_its_inputs_and_options(tmp_path: Path) -> None:
    file = write(tmp_path, net(takes="flow, img, scale=1", extra="frames_per_clip = 4"))
    assert own_file.register_networks(file) == ("Net",) and "Net" in models.names()
    (stage,) = models.load("Net").STAGES
    assert (stage.data.inputs, stage.data.sample, stage.data.clip) == (("flow", "img"), "clip", 4)
    changed = recipe.override(stage, ["network.width=8", "network.kernel=[5, 5]"])
    assert vars(changed.network) == {"width": 8, "kernel": (5, 5), "rate": None}
    again = recipe.stage_from_dict(recipe.to_dict(changed), models.load("Net").Options)
    assert again == changed
    assert "kernel = [3, 3]" in recipe.to_toml(stage, explain=True)
    assert models.create_model(file, kernel=[1, 1]).head.kernel_size == (1, 1)
    with pytest.raises(UsageError, match="act"):  # no recipe holds a class
        models.create_model(file, act="relu")


def test_a_single_argument_of_any_name_gets_the_frame(tmp_path: Path) -> None:
    for takes, fed in (("x", "img"), ("x, debug=False", "img"), ("flow", "flow")):
        own_file.register_networks(write(tmp_path, net(takes=takes)))
        assert models.load("Net").STAGES[0].data.inputs == (fed,)


@pytest.mark.usefixtures("there")
def test_loss_sees_annotated_frames_at_the_size_of_their_masks(tmp_path: Path) -> None:
    """For logits of any size, alone or in a dictionary; without a loss it is cross-entropy."""
    text = net() + "\ndef loss(logits, gt):\n    return (logits - gt).abs().mean()\n"
    own_file.register_networks(write(tmp_path, text))
    sample = {"gt": torch.ones(3, 1, 8, 8), "valid": torch.tensor([True, False, True])}
    logits = torch.tensor([1.0, 9.0, 3.0]).view(3, 1, 1, 1).expand(3, 1, 4, 4)
    assert models.load("Net").loss(logits, sample) == 1.0  # type: ignore[arg-type]

    none = {**sample, "valid": torch.zeros(3, dtype=torch.bool)}
    learning = logits.clone().requires_grad_()
    nothing = models.load("Net").loss(learning, none)  # type: ignore[arg-type]
    nothing.backward()  # type: ignore[no-untyped-call]
    assert nothing == 0 and learning.grad is not None, "without annotated frames the loss is not 0"

    own_file.register_networks(write(tmp_path, net()))
    plain = models.load("Net").loss
    assert plain(logits, none) == 0  # type: ignore[arg-type]
    expected = nn.functional.binary_cross_entropy_with_logits
    one = expected(torch.tensor([1.0, 3.0]), torch.ones(2))
    assert torch.isclose(plain(logits, sample), one)  # type: ignore[arg-type]
    heads = {"saliency": logits, "side": logits}
    assert torch.isclose(plain(heads, sample), 2 * one)

    void = torch.zeros(3, 1, 8, 8)
    void[0, :, :2], void[1, :, :, :3], void[2, :, 4:] = 1, 1, 1
    with_void = {**sample, "gt": 1 - void, "ignore": void}
    assert torch.isclose(plain(logits, with_void), one), "each frame leaves out its own void"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("x = 1\n", r"mine.py: defines no network. Add a subclass of torch.nn.Module"),
        (net("A") + net("B"), r"mine.py: defines A, B. Choose one, .*mine.py:B"),
        (
            net(takes="img, gt"),
            r"Net.forward: unknown input 'gt'. .* img, flow, flow_backward, depth",
        ),
        (net(takes="n=1, img=None"), "Net.forward: takes n, img; expected img, flow"),
        (net().replace("width: int = 4", "width"), r"Net.__init__: width needs a default"),
        (net(extra="frames_per_clip = 'four'"), "frames_per_clip: expected a number of frames"),
        ("import os\nimport nowhere_at_all\n", "mine.py, line 2: No module named .* Install it"),
        ("a = 1\nb = (\n", r"mine.py, line 2: SyntaxError: '\(' was never closed"),
        ("def f():\n    return 1 / 0\n\nf()\n", "mine.py, line 2: ZeroDivisionError"),
        ("raise SystemExit(3)\n", "mine.py, line 1: exits when imported. .*__main__"),
    ],
)
def test_a_wrong_file_gives_one_line(tmp_path: Path, text: str, said: str) -> None:
    with pytest.raises(UsageError, match=said):
        _ = models.load(own_file.register_network(write(tmp_path, text))).STAGES


def test_names_of_files_and_classes(tmp_path: Path) -> None:
    two = write(tmp_path, net("A") + net("B") + net("_Part"))
    assert (
        own_file.register_networks(two) == ("A", "B")
        and own_file.register_network(f"{two}:B") == "B"
    )
    with pytest.raises(UsageError, match=r"unknown network of .*'C'.* Known: A, B"):
        own_file.register_networks(f"{two}:C")
    with pytest.raises(UsageError, match="nowhere.py: no such file"):
        own_file.register_networks("nowhere.py")
    with pytest.raises(UsageError, match="unknown model 'dbsnett'. Did you mean dbsnet"):
        own_file.register_networks("dbsnett")
    with pytest.raises(UsageError, match=r"network A: .*mine.py already has this name"):
        own_file.register_networks(write(tmp_path, net("A"), "other.py"))
    with pytest.raises(UsageError, match="network dbsnet: vsodpipe"):
        own_file.register_networks(write(tmp_path, net("dbsnet"), "other.py"))


def test_a_file_can_import_modules_beside_it(tmp_path: Path) -> None:
    write(tmp_path, "from torch import nn\nclass Part(nn.Conv2d): pass\n", "own_parts.py")
    own_file.register_networks(write(tmp_path, "from own_parts import Part\n" + net(), "json.py"))
    import json

    assert json.loads("1") == 1 and models.create("Net").head.kernel_size == (3, 3)


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        "from .blocks import size",
        "from . import blocks; size = blocks.size",
        "from . import size",
        "from ..tools.sizes import size",
        "from blocks import size",
        "from models.blocks import size",
        "import models.blocks; size = models.blocks.size",
        "from lib.models.blocks import size",
        "from tools.sizes import size",
    ],
)
def test_a_file_in_a_repository_can_import_all_of_it(tmp_path: Path, line: str) -> None:
    """Two repositories with the same names; the modules import each other as well."""
    for number, name in enumerate(["first", "second-1.0"]):
        package = tmp_path / name / "lib" / "models"
        package.mkdir(parents=True)
        (package.parent / "tools").mkdir()
        (package.parent / "tools" / "sizes.py").write_text(f"size = {number}\n")
        (package / "__init__.py").write_text("from .blocks import size\nfrom . import net\n")
        start = "from ..tools.sizes import size" if "from ." in line else f"size = {number}"
        (package / "blocks.py").write_text(f"{start}\n")
        if "from ." not in line:
            (package / "__init__.py").write_text("")
        text = f"{HEAD}{line}\nclass Net{number}(nn.Module):\n    size = size\n"
        file = write(package, text, "net.py")
        assert own_file.register_networks(file) == (f"Net{number}",)
        assert models.load(f"Net{number}").network.size == number  # type: ignore[attr-defined]


def test_a_checkpoint_never_runs_code_by_itself(tmp_path: Path) -> None:
    file = write(tmp_path, net())
    own_file.register_networks(file)
    stage, network = models.load("Net").STAGES[0], models.create("Net")
    origin = {"network": models.code("Net")}
    checkpoint.save(tmp_path / "x.pt", "Net", stage, network, {}, origin)
    models._registered.clear()
    with pytest.raises(WeightsError, match=r"your own network Net. Add its file .* \S+mine.py"):
        checkpoint.read(tmp_path / "x.pt", None)
    loaded = models.create_model(file, tmp_path / "x.pt")
    assert torch.equal(loaded.head.weight, network.head.weight)  # type: ignore[arg-type]


def test_networks_of_other_packages(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "own_glacier.py").write_text(net("Ice") + "\nNOTHING = 1\n")
    monkeypatch.syspath_prepend(tmp_path)
    points = {"ice": "own_glacier:Ice", "whole": "own_glacier", "odd": "own_glacier:NOTHING"}
    found = [EntryPoint(n, v, models.GROUP) for n, v in points.items()]
    monkeypatch.setattr(plugins, "entry_points", lambda group: found)
    try:
        assert {"ice", "whole"} < {*models.names()} and "own_glacier" not in sys.modules
        for name in ("ice", "whole"):
            assert isinstance(models.create(name), nn.Module)
            assert models.load(name) is models.load(name)
        with pytest.raises(VsodpipeError, match="network odd of package .* expected the class"):
            models.load("odd")
    finally:
        sys.modules.pop("own_glacier", None)
    found[:] = [EntryPoint("broken", "nowhere_at_all", models.GROUP)]
    with pytest.raises(VsodpipeError, match="network broken of package .* No module named"):
        models.load("broken")
    found[:] = [EntryPoint("dbsnet", "own_glacier", models.GROUP)]
    with pytest.raises(VsodpipeError, match="network dbsnet: offered by both"):
        models.names()


def test_annotations_may_name_types_that_only_type_checkers_import(tmp_path: Path) -> None:
    typed = net().replace("self, img", "self, img: Tensor").replace("act=", "act: Act = ")
    network = models.create_model(write(tmp_path, typed), width=2)
    assert network(torch.zeros(1, 3, 8, 8)).shape == (1, 1, 8, 8)
