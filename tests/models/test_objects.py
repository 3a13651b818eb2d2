"""The default network: its coarse masks, and what its head learns from."""

import json
from pathlib import Path

import numpy as np
import pytest
import torch
import torch.nn.functional as F

from helpers import backbone
from helpers.stores import add_vectors, pack_train
from vsodpipe import models
from vsodpipe.manifest.source import Source
from vsodpipe.models.choose import choose_stages
from vsodpipe.models.networks import _dinov2, objects
from vsodpipe.models.networks._motion.resizing import resize_flow
from vsodpipe.models.networks._motion.synthetic_clips import animate_images
from vsodpipe.models.networks._motion.temporal import Shot, spread_frames
from vsodpipe.models.networks._objects import coarse_mask, motion_prior, training_cache
from vsodpipe.models.networks._objects import training as head_training
from vsodpipe.models.networks._objects.crops import WHOLE_FRAME, RelativeCrop, find_zoom_crop
from vsodpipe.models.networks._objects.distractors import (
    estimate_object_speed,
    suppress_distractors,
)
from vsodpipe.models.networks._objects.mask_corruption import (
    COLS,
    ROWS,
    EncodedImage,
    sample_example,
)
from vsodpipe.models.recipe import Stage
from vsodpipe.runtime.progress import Reporter
from vsodpipe.synthetic import training
from vsodpipe.synthetic.textures import BANK, fill_bank
from vsodpipe.train.job import train
from vsodpipe.train.settings import Job


@pytest.fixture(autouse=True)
def stand_in(monkeypatch: pytest.MonkeyPatch) -> None:
    backbone.use(monkeypatch)
    torch.manual_seed(0)


@pytest.mark.slow
@pytest.mark.parametrize("size", [(64, 96), (96, 54)])
@pytest.mark.parametrize("count", [1, 5])
def test_a_clip_of_any_length_and_shape(count: int, size: tuple[int, int], device: str) -> None:
    network = models.create("objects").eval().to(device)
    img, flow = torch.rand(1, count, 3, *size), torch.randn(1, count, 2, *size)
    with torch.inference_mode():
        logits = network(img.to(device), flow.to(device))["saliency"]
    assert logits.shape == (1, count, 1, *size)
    assert logits.isfinite().all()


def test_flow_counts_in_pixels_of_its_own_size(monkeypatch: pytest.MonkeyPatch) -> None:
    img, flow = torch.zeros(1, 5, 3, 96, 160), torch.zeros(1, 5, 2, 96, 160)
    flow[:, :, 0] = 8
    steps = []

    def predict_coarse_masks(head, shot, skip_first):
        steps.append(float(shot.flow[:, 0].mean() / shot.flow.shape[-1]))
        raise StopIteration

    monkeypatch.setattr(objects, "predict_coarse_masks", predict_coarse_masks)
    network = models.create("objects").eval()
    for vectors in (flow, flow[..., ::2, ::2] / 2):
        with pytest.raises(StopIteration):
            network(img, vectors)
    assert steps == pytest.approx([8 / 160] * 2)


@pytest.mark.parametrize(
    ("count", "frames"),
    [(1, [0]), (2, [0, 1]), (9, [0, 4, 8]), (11, [0, 5, 10]), (12, [0, 4, 7, 11])],
)
def test_frames_are_spread_from_the_first_to_the_last(count: int, frames: list[int]) -> None:
    assert spread_frames(count, 4) == frames


def test_weights_are_those_of_the_head_alone() -> None:
    assert {key.split(".")[0] for key in models.create("objects").state_dict()} == {"head"}


@pytest.mark.parametrize(
    ("bottom", "right", "expected"),
    [
        (60, 140, (slice(35, 65), slice(90, 150))),  # as wide as the object needs
        (60, 120, (slice(35, 65), slice(95, 125))),  # square around a small object
        (90, 120, (slice(25, 100), slice(40, 180))),  # nearly the shape of the frame: a large one
    ],
)
def test_a_crop_around_an_object(bottom, right, expected) -> None:
    mask = torch.zeros(1, 100, 200)
    mask[:, 40:bottom, 100:right] = 1
    assert find_zoom_crop(mask).to_slices(100, 200) == expected  # type: ignore[union-attr]
    turned = find_zoom_crop(mask.mT).to_slices(200, 100)  # type: ignore[union-attr]
    assert turned == expected[::-1]
    rows, cols = find_zoom_crop(mask, keep_aspect_ratio=True).to_slices(100, 200)  # type: ignore[union-attr]
    assert cols.stop - cols.start == 2 * (rows.stop - rows.start)


def test_a_square_crop_gets_as_many_rows_of_tokens_as_columns(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    sizes = []

    def tokens(patches):  # type: ignore[no-untyped-def]
        sizes.append(tuple(side // 14 for side in patches.shape[2:]))
        return torch.zeros(1, 1152, *sizes[-1])

    monkeypatch.setattr(_dinov2, "extract_tokens", tokens)
    img, moving = (torch.rand(n, 192, 320) for n in (3, 1))
    square = RelativeCrop(0.5, 0.5, height=0.5, width=0.3)
    logits = coarse_mask.run_head(models.create("objects").head, img, moving, square)
    assert sizes == [(21, 21)] and logits.shape == (1, 1, 96, 96)


def test_no_crop_around_nothing_or_nearly_the_whole_frame() -> None:
    mask = torch.ones(1, 100, 200)
    assert find_zoom_crop(mask) is None
    assert find_zoom_crop(torch.zeros(1, 100, 200)) is None


@pytest.mark.parametrize(("top", "expected"), [(0, [1, 0.3]), (14, [1, 0.825, 0.3])])
def test_a_small_object_is_zoomed_in_on_despite_motion_around_it(
    monkeypatch: pytest.MonkeyPatch, top: int, expected: list[float]
) -> None:
    truth, moving = torch.full((1, 1, 48, 80), -5.0), torch.zeros(1, 1, 48, 80)
    truth[..., 20:28, 30:40] = 5.0
    moving[..., top:38, 12:56] = 0.9  # waves around a swimmer
    sides = []

    def run_head(head, img, moving, crop=WHOLE_FRAME):  # type: ignore[no-untyped-def]
        sides.append(crop.side)
        return truth[(..., *crop.to_slices(48, 80))]

    monkeypatch.setattr(coarse_mask, "predict_motion_priors", lambda *_: {0: moving[0]})
    monkeypatch.setattr(coarse_mask, "run_head", run_head)
    shot = Shot(torch.rand(1, 3, 96, 160), torch.zeros(1, 2, 48, 80))
    coarse = coarse_mask.predict_coarse_masks(None, shot)[0]
    assert sides == pytest.approx(expected, abs=0.08)
    assert ((coarse.logits > 0) == (truth > 0)).float().mean() > 0.97


@pytest.mark.parametrize(("speed", "is_marked"), [(0.4, False), (4, True)])
def test_distractors_are_left_out_if_they_hardly_move(
    monkeypatch: pytest.MonkeyPatch, speed: float, is_marked: bool
) -> None:
    truth, flow = torch.full((1, 1, 96, 160), -5.0), torch.zeros(1, 3, 2, 192, 320)
    truth[..., 40:64, 20:48] = truth[..., 36:68, 104:136] = 5.0
    flow[:, :, 0, 80:128, 40:96] = 12
    flow[:, :, 0, 72:136, 208:272] = speed

    def run_head(head, img, moving, crop=WHOLE_FRAME):  # type: ignore[no-untyped-def]
        return truth[(..., *crop.to_slices(96, 160))]

    monkeypatch.setattr(coarse_mask, "predict_motion_priors", lambda *_: {1: truth[0].sigmoid()})
    monkeypatch.setattr(coarse_mask, "run_head", run_head)
    shot = Shot(torch.rand(3, 3, 192, 320), resize_flow(flow[0], (96, 160)))
    maps = coarse_mask.predict_coarse_masks(None, shot)[1].logits > 0
    assert maps[44:60, 28:40].all()
    assert maps[40:64, 110:130].float().mean() == is_marked


def test_a_distractor_that_touches_the_object_is_left_out_but_a_part_stays() -> None:
    mask, speed = torch.ones(1, 80, 120), torch.full((80, 120), 0.2)
    speed[:, :60] = 5.0
    assert torch.equal(suppress_distractors(mask, speed, 0.5, 0), mask)
    rest = suppress_distractors(mask, speed, 0.5, 0, split_components=True)
    assert rest[:, :, :56].all() and not rest[:, :, 62:].any()
    speed[:, :100] = 5.0  # a sixth of it is weak, such as a foot on the ground
    assert torch.equal(suppress_distractors(mask, speed, 0.5, 0, split_components=True), mask)


def test_near_things_at_rest_count_little() -> None:
    flow = torch.zeros(4, 2, 256, 432)
    flow[:, 0] = -12  # the camera goes to the right,
    flow[:, 0, 80:160, 60:140] = -24  # a near thing passes faster,
    flow[:, 0, 80:160, 240:320] = 0  # and the camera follows an object
    shot = Shot(torch.zeros(4, 3, 512, 864), flow)
    near, thing = estimate_object_speed(shot)[:, 60, [50, 140]].mT
    assert (near < 0.5 * thing).all()


def image(rows: int, cols: int) -> EncodedImage:
    gt = torch.zeros(1, 4 * rows, 4 * cols)
    gt[:, rows : 3 * rows, cols : 3 * cols] = 1
    return EncodedImage(torch.rand(6, rows, cols), torch.rand(3, 4 * rows, 4 * cols), gt)


@pytest.mark.slow
def test_an_example_has_one_size_and_one_object_that_moves() -> None:
    images = [image(23, 31), image(36, 20)]
    shares = []
    for _ in range(40):
        scene, mask = sample_example(images)
        assert scene.tokens.shape == (6, ROWS, COLS)
        assert scene.gt.shape == mask.shape == (1, 4 * ROWS, 4 * COLS)
        assert 0 <= mask.min() and mask.max() <= 1.07
        shares.append(float(mask[scene.gt > 0.5].mean() - mask[scene.gt < 0.5].mean()))
    assert sum(shares) / len(shares) > 0.2, "what moves must be marked more than the rest"


@pytest.mark.slow
def test_still_images_are_animated() -> None:
    img, gt = torch.rand(2, 1, 3, 120, 160), torch.zeros(2, 1, 1, 120, 160)
    gt[0, ..., 30:90, 40:120] = 1  # the second image has no object
    sample = {"img": img, "gt": gt, "size": [(120, 160), (160, 120)]}
    clips = animate_images(sample)
    assert clips["img"].shape == (2, 3, 3, 256, 448) and clips["img"].max() <= 1
    assert clips["flow"].shape == (2, 3, 2, 256, 448)
    for flow, mask in zip(clips["flow"][:, 1], clips["gt"][:, 1, 0], strict=True):
        inside, outside = (flow[:, part].median(1).values for part in (mask, ~mask))
        assert (inside - outside).norm() > 0.1
    torch.manual_seed(0)
    again, other = animate_images(sample), animate_images(sample)
    torch.manual_seed(0)
    assert animate_images(sample)["img"].equal(again["img"])
    assert not other["img"].equal(again["img"])


@pytest.mark.slow
def test_near_things_at_rest_are_not_segmented(device: str) -> None:
    """The camera follows a disc. The ground passes behind it, and a nearer thing passes faster."""

    def texture(seed, height, width):
        generator = torch.Generator().manual_seed(seed)
        noise = torch.rand(1, 3, height // 8, width // 8, generator=generator)
        return F.interpolate(noise, (height, width), mode="bicubic").clamp(0, 1)[0]

    ground, near, thing = texture(1, 256, 640), texture(2, 112, 72), texture(3, 96, 96)
    place = torch.arange(96) - 47.5
    disc = torch.hypot(place[:, None], place) < 46
    img, flow = torch.empty(4, 3, 256, 448), torch.zeros(4, 2, 256, 448)
    for t, (frame, way) in enumerate(zip(img, flow[:, 0], strict=True)):
        left = 300 - 14 * t
        frame[:], way[:] = ground[:, :, 8 * t : 8 * t + 448], -8
        frame[:, 120:232, left : left + 72], way[120:232, left : left + 72] = near, -14
        frame[:, 80:176, 120:216][:, disc], way[80:176, 120:216][disc] = thing[:, disc], 0
    with torch.inference_mode():
        moving = motion_prior.predict_raw_motion(img.to(device), flow.to(device), 256 * 448)[
            :, 0
        ].cpu()
    moving = F.interpolate(moving[None], (256, 448))[0]
    assert moving[:, 80:176, 120:216][:, disc].mean(1).min() > 0.8
    assert max(moving[t, 130:220, 310 - 14 * t : 360 - 14 * t].mean() for t in range(4)) < 0.3


@pytest.mark.slow
def test_clips_are_rendered_where_no_image_has_an_object(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    bank = fill_bank(np.empty((3, *BANK[1:]), np.uint8))
    monkeypatch.setattr(training, "_get_texture_bank", lambda: bank)
    img, gt = torch.rand(2, 1, 3, 60, 80), torch.zeros(2, 1, 1, 60, 80)
    torch.manual_seed(0)
    clips = animate_images({"img": img, "gt": gt, "size": [(60, 80)] * 2})
    torch.manual_seed(0)
    seed = int(torch.randint(2**31, ()))
    frames, mask = training.training_clip(seed, 1, bank)
    assert np.array_equal(clips["gt"][1, 1, 0], mask)
    assert np.allclose(clips["img"][1].movedim(1, -1) * 255, frames, atol=0.01)


@pytest.mark.slow
@pytest.mark.parametrize("stage", objects.STAGES[:2], ids=lambda stage: stage.name)
def test_a_training_step(stage: Stage, device: str) -> None:
    network = models.create("objects", width=8).to(device)
    gt = torch.zeros(2, 1, 1, 48, 64, device=device)
    gt[..., 16:32, 16:48] = 1
    sample = {"img": torch.rand(2, 1, 3, 48, 64, device=device), "gt": gt, "size": [(48, 64)] * 2}
    loss = objects.objective(network, sample, stage, 0)
    loss.backward()
    assert loss.isfinite()
    assert all(parameter.grad is not None for parameter in network.parameters())


def test_loading_the_motion_network_uses_no_random_numbers() -> None:
    # it is loaded in the first step of a training, and again after an interruption
    motion_prior.load_motion_network.cache_clear()
    before = torch.get_rng_state()
    motion_prior.load_motion_network(torch.device("cpu"))
    assert torch.equal(torch.get_rng_state(), before)


@pytest.mark.slow
def test_a_batch_that_comes_again_gets_the_same_clips_at_once(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    draws = []

    def clips(sample, partly_static_share):  # type: ignore[no-untyped-def]
        draws.append(float(torch.rand(())))
        return {
            "img": torch.rand(2, 3, 3, 48, 64),
            "flow": torch.zeros(2, 3, 2, 48, 64),
            "gt": torch.ones(2, 3, 1, 48, 64),
            "valid": torch.tensor([[False, True, False]] * 2),
        }

    monkeypatch.setattr(head_training, "animate_images", clips)
    monkeypatch.setattr(head_training, "sample_bool", lambda probability: False)
    monkeypatch.setattr(training_cache, "_results", type(training_cache._results)())
    monkeypatch.setattr(training_cache, "MAX_IMAGES", 3)
    first, other = (
        {"img": torch.rand(2, 1, 3, 8, 8), "gt": torch.ones(2, 1, 1, 8, 8)} for _ in "ab"
    )
    frames = [
        [image.img for image, _ in head_training.examples_from_animation(s)]
        for s in (first, first, other)
    ]
    assert torch.equal(frames[0][1], frames[1][1]) and len(draws) == 2
    # two batches are more than there is room for, so the first one is made again: the same one
    again = [image.img for image, _ in head_training.examples_from_animation(first)]
    assert len(draws) == 3 and draws[0] == draws[2] != draws[1]
    assert torch.equal(again[1], frames[0][1])


@pytest.mark.slow
def test_it_learns_from_videos_in_a_store(source: Source, tmp_path: Path) -> None:
    add_vectors(Path(source.root))
    pack_train(source, Path(source.root) / "TINY_train.zarr", flow="raw", size=(64, 96))
    changes = ('data.datasets=["TINY_train"]', "data.size=[64, 96]", "network.width=8")
    changes = (*changes, "epochs=1", "steps_per_epoch=2", "batch=2")
    stages = choose_stages("objects", ["videos"], changes, None)
    warnings: list[str] = []
    reporter = Reporter(quiet=True)
    reporter.warn = warnings.append  # type: ignore[method-assign]
    train(Job("objects", source, stages, tmp_path / "run", "cpu", 0), reporter)
    events = (tmp_path / "run" / "events.jsonl").read_text().splitlines()
    assert len(events) == 2 and all(json.loads(event)["loss"] > 0 for event in events)
    assert len(warnings) == 1 and "has not learned" in warnings[0]
