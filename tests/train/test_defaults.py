"""What a stage starts from, which data it takes, and which classes can load its run."""

import json
import shlex
import shutil
from pathlib import Path

import pytest
from PIL import Image

from vsodpipe import models
from vsodpipe.models import choose, own_file, recipe
from vsodpipe.models.networks._a2s_tasks import name_pseudo_dataset
from vsodpipe.train import stage_data

NETWORK = """from torch import nn
class Base(nn.Sequential):
    def __init__(self, width=2):
        pooled = nn.AdaptiveAvgPool2d(1), nn.BatchNorm2d(width)
        super().__init__(nn.Conv2d(3, width, 1), *pooled, nn.Conv2d(width, 1, 1))
    def forward(self, img):
        return super().forward(img)
"""
TINY = "--set epochs=1 --set steps_per_epoch=1 --set data.size=[32,32] --set data.source=files"


@pytest.fixture
def call(vsodpipe, monkeypatch):
    """Return a function that runs a command, checks its exit code, and returns its messages."""
    monkeypatch.setattr(models, "_registered", {})
    Path("net.py").write_text(NETWORK)

    def run(line, expected=0):
        code, out, err = vsodpipe(*shlex.split(line))
        assert code == expected, err
        return out + err

    return run


def test_a_stage_of_any_name_has_the_defaults_of_the_class(call):
    Path("net.py").write_text(f"{NETWORK}    frames_per_clip = 3\n")
    file = Path("two.toml")
    file.write_text("[first]\ndata.size = [32, 32]\n[second]\ndata.size = [64, 64]\n")
    name = own_file.register_network("net.py")
    stages = choose.choose_stages(name, [], [], None, file)
    assert {(s.batch, s.data.clip, s.data.inputs) for s in stages} == {(8, 3, ("img",))}
    begun = tuple(
        recipe.Stage(name=s.name, network=s.network, data=recipe.Data(size=s.data.size))
        for s in stages
    )
    assert choose.choose_stages(name, [], [], None, file, begun) == begun


def test_a_run_that_began_without_turning_flow_keeps_that(call):
    name = own_file.register_network("net.py")
    (stage,) = models.stages(name).values()
    begun = (recipe.override(stage, ["augment.turn_flow=false", "optim.lr=0.1"]),)
    assert choose.choose_stages(name, [], ["optim.lr=0.1"], None, begun=begun) == begun
    turning = ["optim.lr=0.1", "augment.turn_flow=true"]
    assert choose.change_stages(name, [stage], turning, begun)[0].augment.turn_flow


def test_a_stage_that_could_start_from_several_is_refused(call):
    printed = call("recipe dpa --stage finetune")
    Path("mine.toml").write_text(printed.replace("finetune", "mine"))
    call("recipe dpa --recipe mine.toml")
    Path("mine.toml").write_text("[mine]\ndata.size = [32, 32]\n")
    assert "general defaults: epochs=1, batch=1" in call("recipe dpa --recipe mine.toml", 2)


@pytest.mark.parametrize("name", ["dpa", "dpa_pretrain"])
def test_dpa_validates_on_test_videos_only_if_asked_or_begun_so(name):
    default = choose.choose_stages(name, [], [], None)
    assert {stage.validate.split for stage in default} == {"val"}
    begun = choose.choose_stages(name, [], ["validate.split=DAVIS_test"], None)
    assert choose.choose_stages(name, [], [], None, begun=begun) == begun != default
    assert choose.choose_stages(name, [], ["validate.split=val"], None, begun=begun) == default


def test_hooks_work_beside_the_class_unless_it_has_its_own(call):
    hooks = "    sample_transform = str\nsample_transform = repr\nclip_sampler = lambda a, rng: [7]"
    Path("net.py").write_text(NETWORK + hooks)
    model = models.load(own_file.register_network("net.py"))
    assert model.clip_sampler(None, None) == [7] and model.sample_transform is str


def test_a_published_folder_stands_for_its_datasets():
    wanted = models.stages("smcf")["finetune"].data.datasets
    assert stage_data.list_lacking(wanted, ["DAVIS_train", "FBMS_train"]) == ("DAVSOD_train",)
    assert stage_data.list_lacking(wanted, ["TrainSet_Flow"]) == ()


def test_another_class_loads_a_run_if_the_weights_fit(call, source, caplog):
    call(f"train net.py --manifest tiny --run run {TINY} --set network.width=3")
    models._registered.clear()
    Path("other.py").write_text(NETWORK.replace("Base", "Other"))
    assert "has changed" not in call("test other.py --checkpoint run --manifest tiny")
    assert not caplog.text
    assert [folder.name for folder in Path("run").glob("maps*")] == ["maps-Other"]
    call("inspect run --network other.py")
    call("predict TINY_test --checkpoint run --network other.py --no-overlay --out predicted")
    call(f"train other.py --manifest tiny --init run {TINY} --set network.width=3")
    Path("wide.py").write_text(NETWORK.replace("Base", "Wide").replace("1, 1)", "1, 3)"))
    assert "does not fit Wide" in call("test wide.py --checkpoint run --manifest tiny", 2)


@pytest.mark.slow
def test_batch_norm_on_one_sample_gets_a_remedy_that_works(call, source):
    train = f"train net.py --manifest tiny --run run {TINY} --set batch=2 --set accumulate=2"
    remedy = call(train, 2).partition("Start a new run with ")[2]
    call(f"{train} {remedy}")


@pytest.mark.slow
def test_unused_datasets_share_a_line_and_a_bias_is_a_warning(call, data_root):
    for name in ("A_train", "B_train"):
        shutil.copytree(data_root / "TINY_train", data_root / name)
    call("manifest --name all")
    data = """--set 'data.datasets=["TINY_train"]' --set validate.split=TINY_test"""
    lines = call(f"train net.py --manifest all {TINY} {data}").splitlines()
    (unused,) = (line for line in lines if "does not use" in line)
    (biased,) = (line for line in lines if "will be biased" in line)
    assert "A_train, B_train" in unused and biased.startswith("warning: ")


@pytest.mark.slow
@pytest.mark.parametrize("choice", ["", """--set 'data.datasets=["other"]'"""])
def test_a2s_trains_on_own_videos_without_masks(call, with_flow, choice):
    for masks in list(with_flow.glob("TINY_train/*/GT")):
        shutil.rmtree(masks)
    shutil.copytree(with_flow / "TINY_train", with_flow / "other")
    call("manifest --name all")
    said = call(f"train a2s-v2 --task o --manifest all --stage debug --run run {TINY} {choice}")
    assert f"samples of {'other' if choice else 'TINY'}_pseudo" in said
    assert list(json.loads(Path("run/scores.json").read_text())["o"]["stage 2"]) == ["TINY_test"]


def test_pseudo_datasets_keep_distinct_names():
    names = ["cam_a", "cam_b", "cam"]
    assert len({name_pseudo_dataset(name, names) for name in names}) == 3


@pytest.mark.slow
@pytest.mark.parametrize("protocol", ["davis16", "davis17"])
def test_faint_maps_of_test_are_not_taken_for_object_ids(call, saved, source, protocol):
    call("test --checkpoint run --manifest tiny")
    for frame in source.split("TINY_test").videos[0].frames:
        with Image.open(source.path(frame.gt)) as mask:
            faint = mask.rotate(5).point(lambda level: level // 255)
        faint.save(f"run/maps/TINY_test/dice/{frame.name}.png")
    said = call(f"eval run/maps --manifest tiny --metric j --protocol {protocol}")
    assert "total 0.000" in " ".join(said.split())


def test_usual_options_of_other_scripts_get_their_recipe_key(call):
    assert "--set epochs=N" in call("train net.py --epochs 1", 2)
    assert "Did you mean optim.lr?" in call("recipe net.py --set lr=0.1", 2)
