"""The two networks of DPA, compared with the published code (specification section 14)."""

import re
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from numpy.typing import NDArray
from torch import Tensor, nn

from helpers import backbone
from helpers.fill import (
    count_parameters,
    generate_weights,
    get_published_shapes,
    hash_key_table,
    load_reference,
    make_input,
    measure_error,
    measure_gradient_errors,
    scale_tolerance,
)
from vsodpipe import models
from vsodpipe.errors import UsageError, WeightsError
from vsodpipe.models import checkpoint, published_weights
from vsodpipe.models.networks import _backbones, _hub, dpa, dpa_pretrain
from vsodpipe.models.networks._blocks import resize_aligned
from vsodpipe.predict.inference import frame_predictor as predictor

Numbers = dict[str, NDArray[Any]]
MAPS = ("side4", "side3", "side2", "saliency")  # the published order
UNUSED = 66_562  # in the two graphs of the image network
STREAM = {
    "vgg.": 14_714_688,
    "squeeze.4.": 65_664,
    "squeeze.5.": 65_664,
    "compress.4.": 65_664,
    "compress.5.": 65_664,
    "aspp.": 559_360,
    "coarser.": 361_344,
    "ima.4.": 494_913,
    "ima.5.": 494_913,
}
DECODER = {
    "merge56.": 1_475_968,
    "merge45.": 1_480_096,
    "head.": 33,
    "refine.3.": 127_457,
    "refine.2.": 119_265,
    "refine.1.": 115_169,
}
SIZES = {
    **{f"{name}.{part}": n for name in ("rgb", "flow") for part, n in STREAM.items()},
    **{f"{name}.ifa.": 460_544 for name in ("rgb", "flow")},
    **{f"{name}.join.": 524_800 for name in ("rgb", "flow")},
    **{f"mutual.{level}.": 1_056_514 - 2 * 494_913 for level in "45"},
    **{f"merge.{level}.": 1_475_968 for level in "456"},
    **{f"decoder.{part}": n for part, n in DECODER.items()},
}


@pytest.fixture(scope="module")
def weights() -> dict[str, Tensor]:
    return generate_weights(get_published_shapes("dpa"), 1.5)


@pytest.fixture(scope="module")
def published_video(weights: dict[str, Tensor]) -> dpa.DPA:
    network, report = checkpoint.load_published("dpa", weights)
    assert isinstance(network, dpa.DPA) and report.tensors == 588
    return network


@pytest.fixture
def video(published_video: dpa.DPA, there: str) -> dpa.DPA:
    return published_video.to(there)


@pytest.fixture(scope="module")
def published_image() -> dpa_pretrain.DPAPretrain:
    network, report = checkpoint.load_published(
        "dpa_pretrain", generate_weights(get_published_shapes("dpa_pretrain"), 1.5)
    )
    assert isinstance(network, dpa_pretrain.DPAPretrain) and report.tensors == 276
    return network


@pytest.fixture
def image(published_image: dpa_pretrain.DPAPretrain, there: str) -> dpa_pretrain.DPAPretrain:
    return published_image.to(there)


@pytest.fixture(scope="module")
def expected() -> Numbers:
    return load_reference("dpa")


@pytest.fixture
def slim(there: str) -> dpa.DPA:
    torch.manual_seed(0)
    network = models.create("dpa", width=8, ima=True).eval()
    assert isinstance(network, dpa.DPA)
    for parameter in network.parameters():  # the published initialisation hides differences
        if parameter.ndim > 1:
            nn.init.kaiming_normal_(parameter)
    return network


def video_inputs(size: int = 144, references: int = 4) -> list[Tensor]:
    frames = [make_input(seed, 1, 3, size, size) for seed in (1, 2)]
    stacked = [make_input(seed, 1, 3 * references, size, size) for seed in (3, 4)]
    return [*frames, *(x.view(1, references, 3, size, size) for x in stacked)]


def map_gaps(logits: dict[str, Tensor], held: Numbers, prefix: str = "") -> dict[str, float]:
    """Return the largest differences of the maps as published: probabilities at the input's size.

    The side maps are known at every 12th row and column.
    """
    size = logits["saliency"].shape[-2:]
    maps = {name: resize_aligned(torch.sigmoid(logits[name].detach()), size) for name in MAPS}
    gaps = {"saliency": measure_error(maps["saliency"], held[f"{prefix}final"])}
    for number, name in enumerate(MAPS[:3]):
        if f"{prefix}map{number}" in held:
            sampled = maps[name][..., ::12, ::12].cpu().numpy()
            gaps[name] = float(np.abs(sampled - held[f"{prefix}map{number}"]).max())
    return gaps


def sampled(x: Tensor) -> NDArray[Any]:
    """Return the positions of a feature map that the published numbers hold."""
    channels, height = max(1, x.shape[1] // 8), max(1, x.shape[2] // 12)
    held: NDArray[Any] = x.detach()[:, ::channels, ::height, ::height].cpu().numpy()
    return held


def watch(network: nn.Module, names: dict[str, str]) -> dict[str, NDArray[Any]]:
    """Return a dictionary that collects the outputs of modules as they run."""
    seen: dict[str, NDArray[Any]] = {}

    def keep(name: str) -> Any:
        def hook(_: nn.Module, __: Any, x: Tensor) -> None:
            seen[name] = sampled(x)

        return hook

    for name, module in names.items():
        network.get_submodule(module).register_forward_hook(keep(name))
    return seen


def check_losses(logits: dict[str, Tensor], held: Numbers) -> None:
    """Compare three losses; the gradients of the first stay in the network."""
    soft = torch.sigmoid(2 * make_input(10, 1, 1, 144, 144))
    masks = {
        "binary": (make_input(9, 1, 1, 144, 144) > 0).float(),
        "soft": soft,
        "overshoot": 1.3 * soft - 0.15,
    }
    for name, gt in masks.items():
        value = dpa.loss(logits, {"gt": gt, "valid": torch.ones(1).bool()})
        assert value.item() == pytest.approx(float(held[f"loss_{name}"]), abs=scale_tolerance(1e-6))
        if name == "binary":
            value.backward(retain_graph=True)  # type: ignore[no-untyped-call]


# ---- parity


@pytest.mark.slow
def test_keys_and_sizes_are_the_published_ones(
    video: dpa.DPA, image: dpa_pretrain.DPAPretrain, expected: Numbers
) -> None:
    assert hash_key_table("dpa") == str(expected["keys_sha256"])
    assert hash_key_table("dpa_pretrain") == str(load_reference("dpa_pretrain")["keys_sha256"])
    assert {prefix: count_parameters(video, prefix) for prefix in SIZES} == SIZES
    assert count_parameters(video) == sum(SIZES.values()) == 43_625_704
    assert sum(p.numel() for p in video.parameters() if p.requires_grad) == 40_200_420
    assert count_parameters(image) == 20_205_862
    assert sum(p.numel() for p in image.parameters() if not p.requires_grad) == UNUSED


@pytest.mark.slow
def test_image_network_as_published(image: dpa_pretrain.DPAPretrain) -> None:
    held = load_reference("dpa_pretrain")
    inside = {
        "mid_DAM4": "rgb.ima.4",
        "mid_DAM5": "rgb.ima.5",
        "mid_rgb_aspp": "rgb.aspp",
        "mid_rgb_merge_co_45": "decoder.merge45",
    }
    seen = watch(image, inside)
    logits = image(make_input(1, 1, 3, 144, 144))
    assert tuple(logits) == dpa_pretrain.HEADS
    assert [x.shape[-1] for x in logits.values()] == [144, 72, 36, 18]
    gaps = map_gaps(logits, held)
    assert len(gaps) == 4 and max(gaps.values()) < scale_tolerance(1e-4)
    for name in inside:
        assert np.abs(seen[name] - held[name]).max() < scale_tolerance(2e-3), name
    check_losses(logits, held)
    assert max(measure_gradient_errors(image, held).values()) < scale_tolerance(2e-3)
    bare = [key for key, p in image.named_parameters() if p.grad is None]
    assert bare and all(".unused." in key for key in bare)
    image.zero_grad()


@pytest.mark.slow
def test_video_network_as_published(video: dpa.DPA, expected: Numbers) -> None:
    inside = {
        "mid_rgb_TAM": "rgb.ifa",
        "mid_flow_TAM": "flow.ifa",
        "mid_total_fuse5": "merge.5",
        "mid_rgb_merge_co_45": "decoder.merge45",
    }
    seen = watch(video, inside)
    logits = video(*video_inputs())
    gaps = map_gaps(logits, expected)
    assert len(gaps) == 4 and max(gaps.values()) < scale_tolerance(5e-5)
    for name in inside:
        assert np.abs(seen[name] - expected[name]).max() < scale_tolerance(1e-3), name
    check_losses(logits, expected)
    # the norms of the keys and squeezes would be 9 to 25 % larger through the attention (Q3)
    assert max(measure_gradient_errors(video, expected).values()) < scale_tolerance(2e-3)
    assert all((p.grad is not None) == p.requires_grad for p in video.parameters())
    video.zero_grad()


@pytest.mark.slow
@torch.no_grad()
@pytest.mark.usefixtures("there")
def test_the_network_of_the_paper_has_the_same_weights(
    weights: dict[str, Tensor], expected: Numbers
) -> None:
    full, report = checkpoint.load_published("dpa", weights, ima=True)
    assert report.tensors == 588
    gaps = map_gaps(full(*video_inputs()), expected, "full_")
    assert set(gaps) == {"saliency", "side4"} and max(gaps.values()) < scale_tolerance(1e-4)
    dead = {key for key, p in full.named_parameters() if not p.requires_grad}
    assert all(".unused." in key or ".ifa.value." in key for key in dead) and len(dead) == 28


@pytest.mark.slow
@torch.no_grad()
def test_blocks_as_published(video: dpa.DPA, expected: Numbers) -> None:
    """Dilations of 12 and 18 need larger maps than those of the networks above."""

    def check(name: str, x: Tensor) -> None:
        assert np.abs(sampled(x) - expected[f"block_{name}"]).max() < scale_tolerance(5e-5), name

    check("aspp", video.rgb.aspp(make_input(11, 1, 128, 40, 40)))
    rgb, flow = video.rgb.ima["5"], video.flow.ima["5"]
    assert isinstance(rgb, dpa_pretrain.InterModality)
    assert isinstance(flow, dpa_pretrain.InterModality)
    maps = rgb.maps(make_input(14, 1, 128, 12, 12)), flow.maps(make_input(15, 1, 128, 12, 12))
    check("ima_corr_rgb", maps[0])
    check("ima_corr_flow", maps[1])
    refined = video.mutual["5"](*maps)
    check("ima_rgb", rgb(make_input(12, 1, 512, 12, 12), refined[0]))
    check("ima_flow", flow(make_input(13, 1, 512, 12, 12), refined[1]))
    references = [make_input(seed, 1, 512, 12, 12) for seed in range(18, 22)]
    kept = video.rgb.ifa.remember(references)
    check(
        "ifa", video.rgb.ifa(make_input(16, 1, 512, 12, 12), make_input(17, 1, 128, 12, 12), kept)
    )


@pytest.mark.usefixtures("there")
def test_maps_are_made_as_published_except_for_swapped_sides(expected: Numbers) -> None:
    """Min-max after the resize, section 5. The release resizes to W rows and H columns, and back.

    Its saved images therefore differ from ours, by half a grey level on average.
    """
    options = models.stages("dpa")["finetune"].maps
    logits = torch.as_tensor(expected["post_final"]).logit()
    maps = predictor.to_maps(logits, options, (480, 854))[0, 0]
    assert (maps > 0.5).float().mean().item() == pytest.approx(float(expected["post_fixed_fg"]))
    saved = torch.round(maps * 255)[::6, ::6].cpu().numpy()
    gaps = np.abs(saved - expected["post_published"])
    assert gaps.mean() < 0.6 and gaps.max() <= 12
    assert (maps > 0.5).float().mean().item() == pytest.approx(
        float(expected["post_published_fg"]), abs=5e-4
    )


# ---- references


@pytest.mark.slow
@torch.no_grad()
@pytest.mark.parametrize("count", [1, 3])
def test_cached_references_give_the_same_maps(slim: dpa.DPA, count: int) -> None:
    img, flow = make_input(1, 2, 3, 40, 72), make_input(2, 2, 3, 40, 72)
    ref_img, ref_flow = make_input(3, 1, count, 3, 40, 72), make_input(4, 1, count, 3, 40, 72)
    each = [ref.expand(2, -1, -1, -1, -1) for ref in (ref_img, ref_flow)]
    kept = slim.remember(ref_img, ref_flow)
    assert {k: v.shape for k, (v, _) in kept.items()} == dict.fromkeys(
        ("rgb", "flow"), (1, count * 16, 16)
    )
    computed, again = slim(img, flow, *each), slim.segment(img, flow, kept)
    for name, logits in computed.items():
        assert torch.allclose(logits, again[name], atol=1e-5), name
    turned = slim.segment(img, flow, slim.remember(ref_img.flip(1), ref_flow.flip(1)))
    assert torch.allclose(computed["saliency"], turned["saliency"], atol=1e-4), (
        "the order of references matters"
    )
    other = slim.segment(img, flow, slim.remember(ref_img.roll(5, 4), -ref_flow))
    assert not torch.allclose(computed["saliency"], other["saliency"], atol=1e-3)


@pytest.mark.slow
@torch.no_grad()
def test_frames_of_a_batch_are_independent(slim: dpa.DPA) -> None:
    batch = [make_input(seed, 2, *shape) for seed, shape in enumerate([(3, 48, 64)] * 2)]
    batch += [make_input(seed, 2, 2, 3, 48, 64) for seed in (2, 3)]
    together = slim(*batch)["saliency"]
    alone = [slim(*(x[n : n + 1] for x in batch))["saliency"] for n in range(2)]
    assert together.shape == (2, 1, 48, 64)
    assert torch.allclose(together, torch.cat(alone), atol=1e-4)


@pytest.mark.usefixtures("there")
def test_unrounded_values_are_available() -> None:
    torch.manual_seed(0)
    net = models.create("dpa", width=8, real_values=True)
    assert isinstance(net, dpa.DPA)
    assert net.rgb.ifa.value.weight.requires_grad
    kept = net.remember(make_input(1, 1, 2, 3, 32, 32), make_input(2, 1, 2, 3, 32, 32))
    assert not torch.equal(*kept["rgb"])
    sum(v.sum() for _, v in kept.values()).backward()  # type: ignore[union-attr]
    assert net.flow.ifa.value.weight.grad is not None and net.flow.ifa.key.weight.grad is None
    assert all(p.grad is None for p in net.rgb.vgg.parameters()), "references trained the encoder"


@torch.no_grad()
def test_each_reference_takes_its_own_cached_features(monkeypatch: pytest.MonkeyPatch) -> None:
    backbone.use(monkeypatch)
    network = models.create("dpa", width=4, encoder="dinov2").eval()
    img, flow = torch.rand(2, 1, 3, 3, 32, 64)
    features = network.dinov2(img[0])[None]
    expected = network.remember(img, flow)
    torch.testing.assert_close(network.remember(img, flow, features), expected)
    assert not network.remember(img, flow, features.flip(1))["rgb"][0].equal(expected["rgb"][0])


# ---- initial weights


def test_pretrained_weights_initialise_both_streams() -> None:
    """The published rule: same name, and `rgb_` replaced by `flow_` where that exists (6.5)."""
    names = {
        name: {ours: key for key, (ours, _) in table.items()}
        for name in ("dpa", "dpa_pretrain")
        if (table := published_weights.published_names(name))
    }
    state = {key: torch.tensor(n) for n, key in enumerate(names["dpa_pretrain"])}
    given = dpa.pretrained([state], {})
    assert len(state) == 276 and len(given) == 276 + 186 == 588 - 126
    published = {names["dpa_pretrain"][key]: value for key, value in state.items()}
    for key, value in given.items():
        name = names["dpa"][key]
        assert published[name.replace("flow_", "rgb_")] == value, name
    rest = {re.split(r"[._]", key.removeprefix("rgb.").removeprefix("flow."))[0]
            for key in names["dpa"].keys() - given.keys()}  # fmt: skip
    assert rest == {"ifa", "join", "mutual", "merge"}
    small = models.create("dpa", images=True, width=8)
    assert isinstance(small, dpa_pretrain.DPAPretrain)
    network = models.create("dpa", width=8)
    own = {key: value.clone() for key, value in network.state_dict().items()}
    network.load_state_dict(dpa.pretrained([small.state_dict()], own))
    assert torch.equal(network.flow.vgg[0].weight, small.rgb.vgg[0].weight)
    assert torch.equal(network.rgb.ifa.key.weight, own["rgb.ifa.key.weight"])


def test_initial_weights_are_the_published_ones() -> None:
    torch.manual_seed(0)
    network = models.create("dpa_pretrain", width=16)
    convs = {k: m for k, m in network.named_modules() if isinstance(m, nn.Conv2d)}
    small = [m.weight.detach().flatten() for k, m in convs.items() if not k.startswith("rgb.vgg.")]
    assert torch.cat(small).mean().abs() < 1e-4
    assert torch.cat(small).std() == pytest.approx(0.01, rel=0.01)
    assert not any(m.bias.any() for m in convs.values() if m.bias is not None)
    x = network.rgb.vgg.encode_fine_levels(make_input(1, 1, 3, 64, 64))[-1]
    deep = network.rgb.vgg.apply_stage(5, network.rgb.vgg.apply_stage(4, x))
    assert 0.2 < deep.std() < 5, "an untrained encoder loses its input"


@pytest.mark.slow
def test_vgg_files_load_into_both_encoders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    torch.manual_seed(0)
    plain = {key: value + 1 for key, value in _backbones.VGG16(8).state_dict().items()}
    assert list(plain)[:4] == ["0.weight", "0.bias", "2.weight", "2.bias"]
    assert list(plain)[-1] == "28.bias" and len(plain) == 26
    whole = {f"features.{key}": value for key, value in plain.items()}
    whole["classifier.6.weight"] = torch.zeros(1000, 4)
    for name, state in (("features.pth", plain), ("vgg16-397923af.pth", whole)):
        torch.save(state, tmp_path / name)
        network = models.create("dpa", width=8, backbone_weights=str(tmp_path / name))
        for encoder in (network.rgb.vgg, network.flow.vgg):
            assert all(torch.equal(encoder.state_dict()[k], v) for k, v in plain.items())
    torch.save({"0.weight": plain["0.weight"]}, tmp_path / "part.pth")
    with pytest.raises(WeightsError, match="as weights of vgg16: 25 tensors missing"):
        models.create("dpa_pretrain", width=8, backbone_weights=str(tmp_path / "part.pth"))
    asked = []

    def fetch(repo, pin):
        asked.append(repo)
        return tmp_path / "vgg16-397923af.pth"

    monkeypatch.setattr(_hub, "fetch", fetch)
    models.create("dpa_pretrain", width=8, backbone_weights="imagenet")
    assert asked == ["timm/vgg16.tv_in1k"]


# ---- loss, sizes, words


@pytest.mark.usefixtures("there")
def test_loss_by_hand() -> None:
    """All maps are 0.5 and the mask has one pixel in four: IoU 0.5 / 2.5."""
    gt = torch.tensor([1.0, 0.0, 0.0, 0.0]).view(1, 1, 2, 2).expand(2, 1, 2, 2)
    logits = {name: torch.zeros(2, 1, 2, 2) for name in dpa_pretrain.HEADS}
    logits["side4"] = torch.zeros(2, 1, 1, 1)  # at its own size
    sample = {"gt": gt.clone(), "valid": torch.tensor([True, False])}
    sample["gt"][1] = torch.nan
    assert dpa.loss(logits, sample).item() == pytest.approx(0.8)
    assert dpa.loss(logits, sample, {"side4": 0.0}).item() == pytest.approx(0.6)
    none = dpa.loss(logits, {"gt": gt, "valid": torch.zeros(2).bool()})
    assert none.item() == 0
    right = {name: 60 * gt[:1] - 30 for name in dpa_pretrain.HEADS}
    assert dpa.loss(right, {"gt": gt[:1], "valid": torch.ones(1).bool()}).item() < 1e-6
    sample["gt"].zero_()
    assert dpa.loss(logits, sample).item() == 1, "the loss of an empty mask is not 1"


@pytest.mark.usefixtures("there")
def test_loss_of_nan_maps_is_nan() -> None:
    """Otherwise a diverged network would look perfect."""
    gt = torch.zeros(1, 1, 2, 2)
    gt[..., 0] = 1
    logits = {name: torch.zeros(1, 1, 2, 2) for name in dpa_pretrain.HEADS}
    logits["saliency"] = torch.tensor([0, torch.nan, 0, 0]).view(1, 1, 2, 2)
    assert dpa.loss(logits, {"gt": gt, "valid": torch.ones(1).bool()}).isnan()


@pytest.mark.usefixtures("there")
def test_zero_features_keep_gradients_finite() -> None:
    x = torch.zeros(1, 8, 2, 2)
    x[..., 0, 0] = 1
    x.requires_grad_()
    cosines = dpa_pretrain.compute_cosine_maps(torch.ones(1, 8, 8), x)
    assert cosines[0, 0].flatten().tolist() == pytest.approx([1, 0, 0, 0])
    cosines.sum().backward()  # type: ignore[no-untyped-call]
    assert x.grad is not None and x.grad.abs().max() < 100


@pytest.mark.usefixtures("there")
def test_equal_map_and_mask_give_no_gradient() -> None:
    p = torch.tensor([0.5, 0.25]).view(1, 1, 1, 2).requires_grad_()
    dpa_pretrain.soft_iou(p, torch.tensor([0.5, 1.0]).view(1, 1, 1, 2)).backward()  # type: ignore[no-untyped-call]
    assert p.grad is not None and p.grad.flatten().tolist() == pytest.approx([0, 1 / 1.5])


@torch.no_grad()
def test_any_size_is_accepted(slim: dpa.DPA) -> None:
    frame, references = make_input(1, 1, 3, 33, 47), make_input(2, 1, 1, 3, 51, 32)
    maps = slim(frame, frame, references, references)
    shapes = [tuple(x.shape[-2:]) for x in maps.values()]
    assert shapes == [(33, 47), (16, 23), (8, 11), (4, 5)]
    assert all(x.isfinite().all() and x.dtype == torch.float32 for x in maps.values())


@torch.no_grad()
def test_a_black_image_gives_finite_maps(slim: dpa.DPA) -> None:
    """Its features are zeros, and the published code divides by their length (Q8)."""
    black = torch.zeros(1, 3, 32, 32)
    for stream in (slim.rgb, slim.flow):
        for conv in stream.vgg:
            if isinstance(conv, nn.Conv2d) and conv.bias is not None:
                assert not conv.bias.any()
    maps = slim(black, black, black[None], black[None])
    assert all(x.isfinite().all() for x in maps.values())


def test_wrong_inputs_and_options_give_clear_errors(slim: dpa.DPA) -> None:
    frame, references = torch.zeros(1, 3, 32, 32), torch.zeros(1, 2, 3, 32, 32)
    with pytest.raises(UsageError, match=r"expected img and flow of one shape \(N, 3, H, W\), got"):
        slim(frame, frame[:, :2], references, references)
    with pytest.raises(
        UsageError, match=r"ref_img and ref_flow .* \(1, 2, 3, 32, 32\) and \(1, 3,"
    ):
        slim(frame, frame, references, frame)
    with pytest.raises(UsageError, match="expected sides of at least 32 pixels, got 16 x 32"):
        slim(frame[..., :16, :], frame[..., :16, :], references, references)
    with pytest.raises(UsageError, match="option width: expected an even number above 0, got 7"):
        models.create("dpa", width=7)


def test_the_recipes_are_the_published_ones() -> None:
    images = models.stages("dpa_pretrain")["pretrain"]
    first, video = (models.stages("dpa")[name] for name in dpa.CHAIN)
    assert first == replace(images, network=first.network) and first.network.images
    assert images.data.datasets == ("DUTS_train",) and images.data.inputs == ("img",)
    assert video.data.datasets == ("DAVIS_train", "YouTubeVOS_train")
    assert video.data.references == 4 and not video.data.normalise_flow
    for stage in (images, video):
        optim, augment = stage.optim, stage.augment
        assert (optim.kind, optim.lr, optim.min_lr, optim.schedule) == (
            "adam",
            1e-4,
            1e-5,
            "cosine",
        )
        assert (optim.weight_decay, optim.clip_norm, stage.precision) == (0, 0, "torch")
        assert (stage.epochs, stage.batch, stage.data.size) == (200, 12, (512, 512))
        assert (augment.crop, augment.rotate_probability, augment.sharpness) == (30, 0.2, (0, 3))
