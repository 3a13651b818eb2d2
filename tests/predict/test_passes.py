"""Which frames, flow and references reach a network, and which frame gets its saliency map.

The frames are noise, and the network is a weighted sum of its inputs. So numpy gives every pixel.
"""

import itertools
import threading
from contextlib import closing
from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from PIL import Image
from scipy.special import expit

from helpers import fake_gpu
from vsodpipe import flows, models
from vsodpipe.errors import DataError
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.flow_options import FlowOptions
from vsodpipe.models.recipe import Data, Maps
from vsodpipe.predict import crf
from vsodpipe.predict.flow import live
from vsodpipe.predict.flow.live import LiveFlow
from vsodpipe.predict.inference import frame_pass, frame_predictor, video_pass
from vsodpipe.predict.inference.frame_pass import NetworkTask
from vsodpipe.predict.inference.frame_predictor import FramePredictor
from vsodpipe.predict.inputs.scene import are_bars_common
from vsodpipe.predict.inputs.scene_check import SceneCheck, SceneLog
from vsodpipe.predict.inputs.video_source import wrap_frames
from vsodpipe.runtime.progress import Reporter
from vsodpipe.stream.sampling.clip_samplers import split_into_windows

pytestmark = pytest.mark.usefixtures("all_objects_move")

SIZE = (16, 24)
FRAMES = np.random.default_rng(0).integers(40, 256, (14, *SIZE, 3), np.uint8)
REFERENCES = [0, 4, 8]
WITH_REFERENCES = ("img", "flow", "ref_img", "ref_flow")


def subtract(frame, target):
    return (target[..., :2].astype(np.float32) - frame[..., 1:]) / 255


def compute_flows(frames, step, sign=-1):
    """Return the flow to the frame `step` later, or else `sign` times that the other way."""
    numbers = range(len(frames))
    targets = [t + step if t + step in numbers else t - step for t in numbers]
    signs = np.float32([1 if t + step in numbers else sign for t in numbers])
    return subtract(frames, frames[targets]) * signs[:, None, None, None]


class Mixer(torch.nn.Module):
    """Sums the first channels of its inputs. Each input and each position has another weight."""

    room = 99
    """The number of clips that fit into its memory."""

    def __init__(self, inputs):
        super().__init__()
        self.inputs = inputs

    def forward(self, *clips):
        if len(clips[0]) > self.room:
            raise torch.OutOfMemoryError("out of memory")
        logits = -1
        for number, (key, clip) in enumerate(zip(self.inputs, clips, strict=True), 1):
            term = clip[:, :, :1] / (number + torch.arange(clip.shape[1]).view(-1, 1, 1, 1))
            logits = logits + (term.sum(1, keepdim=True) if key.startswith("ref_") else term)
        return logits


class RememberingMixer(Mixer):
    def remember(self, *references):
        return references

    def segment(self, img, flow, memory):
        return self(img, flow, *memory)


def compute_maps(inputs, clip=3, gap=1, step=1, frames=FRAMES, sign=-1):
    """Return the saliency maps of a `Mixer`; those of a frame in two clips are averaged."""
    arrays = {
        "img": frames / 255,
        "flow": compute_flows(frames, gap, sign),
        "flow_backward": compute_flows(frames, -gap, sign),
    }
    maps = [[] for _ in frames]
    for window in split_into_windows(len(frames), clip, step):
        clips = (
            arrays[key[4:]][REFERENCES] if key.startswith("ref_") else arrays[key][window]
            for key in inputs
        )
        logits = Mixer(inputs)(*(torch.tensor(clip).movedim(3, 1)[None] for clip in clips))
        for frame, saliency in zip(window, expit(logits[0, :, 0].numpy()), strict=True):
            maps[frame].append(saliency)
    return np.array([np.mean(of_frame, 0) for of_frame in maps])


@pytest.fixture(autouse=True)
def mixers(monkeypatch):
    modules = {
        "mixer": SimpleNamespace(SAMPLING="clip"),
        "static": SimpleNamespace(SAMPLING="clip", FIXED_CAMERA=True),
        "parallel": SimpleNamespace(SAMPLING="clip", AT_ONCE=2),
    }
    monkeypatch.setattr(models, "_registered", modules)


def make_task(inputs, clip=3, gap=1, *, is_adaptive=False, batch=1, model="mixer", kind=Mixer):
    references = 3 if "ref_img" in inputs else 0
    data = Data(inputs=inputs, size=SIZE, clip=clip, references=references, flow="vectors")
    stage = replace(models.stages("dbsnet")["debug"], data=data, maps=Maps(twice="mean"))
    network = kind(inputs).eval()
    predictor = FramePredictor(model, network, stage, "cpu", batch, None, threading.Event(), print)
    direction = "both" if "flow_backward" in inputs else "forward"
    options = FlowOptions(formats=("raw",), gap=gap, direction=direction)
    flow = LiveFlow(flows.create(subtract), options, is_adaptive) if "flow" in inputs else None
    return NetworkTask(predictor, flow)


def predict_frames(tasks, overlay_flow=None, finished=0):
    source = wrap_frames(FRAMES)
    given = (source, source.frames(), tasks, Reporter(quiet=True), overlay_flow, finished)
    return list(frame_pass.predict_frames(*given))


def predict_video(frames, tasks, **options):
    source = wrap_frames(frames)
    return list(video_pass.predict_video(source, tasks, Reporter(quiet=True), **options))


def check_frames(predicted, *maps, frames=FRAMES, start=0):
    """Check the numbers, times and images of the frames, and the `maps` of each network."""
    timing = [(number, number / 24) for number in range(start, len(frames))]
    assert [(frame.number, frame.time) for frame in predicted] == timing
    np.testing.assert_array_equal([frame.img for frame in predicted], frames[start:])
    expected = np.stack(maps, 1)[start:]
    np.testing.assert_allclose([frame.maps for frame in predicted], expected, atol=1e-5)


@pytest.mark.parametrize(("finished", "start"), [(0, 0), (9, 0), (10, 6), (14, 6)])
def test_each_network_gets_its_own_clips_flow_and_references(finished, start):
    """They resume where clips of 2 and 3 frames begin, at least two gaps before `finished`."""
    tasks = [
        make_task(WITH_REFERENCES, 3, 2, batch=2),
        make_task(WITH_REFERENCES, 2, 1, kind=RememberingMixer),
        make_task(("img", "flow_backward", "flow"), 1, 2, batch=3),
    ]
    predicted = predict_frames(tasks, tasks[0].flow, finished)
    expected = [
        compute_maps(WITH_REFERENCES, 3, 2),
        compute_maps(WITH_REFERENCES, 2, 1),
        compute_maps(("img", "flow_backward", "flow"), 1, 2),
    ]
    check_frames(predicted, *expected, start=start)
    overlay = compute_flows(FRAMES, 2)[[*range(start, 12), 11, 11]]
    np.testing.assert_array_equal([frame.flow for frame in predicted], overlay)


@pytest.mark.parametrize(("finished", "start"), [(2, 0), (3, 3), (13, 9)])
def test_references_without_flow(finished, start):
    """The last clip overlaps the one before it, so that one is predicted again."""
    predicted = predict_video(FRAMES, [make_task(("img", "ref_img"))], finished=finished)
    check_frames(predicted, compute_maps(("img", "ref_img")), start=start)


@pytest.mark.parametrize(("clip", "interleaved"), [(7, 2), (2, 1)])
@pytest.mark.parametrize("max_bytes", [0, 2**28])
def test_slow_motion_interleaves_the_clips(monkeypatch, max_bytes, clip, interleaved):
    def adapt_gap(flow, probes, length):
        assert length == 12 and list(probes) == [0, 1, 2, 3, 5, 6, 7, 8, 10, 11]
        np.testing.assert_array_equal(list(probes.values()), FRAMES[list(probes)])
        return replace(flow, options=replace(flow.options, gap=3))

    monkeypatch.setattr(LiveFlow, "adapt_gap", adapt_gap)
    monkeypatch.setattr(frame_pass, "PROBED_FRAMES", 12)
    monkeypatch.setattr(frame_pass, "MAX_PROBED_BYTES", max_bytes)
    task = make_task(("img", "flow"), clip, is_adaptive=True)
    tasks = [task, make_task(("img",))]
    predicted = predict_frames(tasks, task.flow)
    slow_maps = compute_maps(("img", "flow"), interleaved, gap=3, step=3, sign=1)
    check_frames(predicted, slow_maps, compute_maps(("img",)))
    np.testing.assert_array_equal(predicted[0].flow, subtract(FRAMES[0], FRAMES[3]))


def test_a_recipe_may_keep_the_first_map_of_a_frame():
    task = make_task(("img",), 8)
    task.predictor.stage = replace(task.predictor.stage, maps=Maps(twice="first"))
    first, last = (compute_maps(("img",), 8, frames=clip) for clip in (FRAMES[:8], FRAMES[6:]))
    check_frames(predict_frames([task]), np.concatenate([first, last[2:]]))


def test_clips_in_threads_keep_their_order(two_threads):
    check_frames(predict_frames([make_task(("img",), model="parallel")]), compute_maps(("img",)))


@pytest.mark.parametrize("reads_ahead", [False, True])
def test_any_number_of_threads_may_read(monkeypatch, reads_ahead):
    monkeypatch.setattr(FramePredictor, "_count_readers", lambda *_: 3)
    files = SimpleNamespace(
        size=lambda video: SIZE,
        frames=lambda video: FRAMES,
        load_clip=lambda video, frames, *_: {"img": torch.tensor(FRAMES[frames]).movedim(3, 1)},
    )
    maps = dict(make_task(("img",)).predictor.video(files, 0, reads_ahead=reads_ahead))
    np.testing.assert_allclose(list(maps.values()), compute_maps(("img",)), atol=1e-5)


@pytest.mark.parametrize("batch", [1, 5])
def test_the_complete_maps_before_a_corrupt_frame_are_delivered(batch):
    def load_clip(video, frames, *_):
        if 10 in frames:
            raise DataError("corrupt")
        return {"img": torch.tensor(FRAMES[frames]).movedim(3, 1)}

    files = SimpleNamespace(size=lambda _: SIZE, frames=lambda _: FRAMES, load_clip=load_clip)
    maps = {}
    with pytest.raises(DataError, match="corrupt"):
        maps.update(make_task(("img",), batch=batch).predictor.video(files, 0))
    np.testing.assert_allclose(list(maps.values()), compute_maps(("img",))[:6], atol=1e-5)


def test_a_batch_that_exceeds_the_memory_is_split():
    task = make_task(("img",), 2, batch=5)
    task.predictor.network.room = 3
    check_frames(predict_frames([task]), compute_maps(("img",), 2))
    assert task.predictor.batch == 2


@pytest.mark.parametrize("inputs", [("img",), WITH_REFERENCES])
def test_a_stream_is_kept_if_it_is_needed_twice(inputs):
    predicted = predict_video(iter(FRAMES), [make_task(inputs), make_task(("img", "flow"))])
    check_frames(predicted, compute_maps(inputs), compute_maps(("img", "flow")))


def test_a_stream_is_kept_to_find_its_largest_motion():
    frames = FRAMES[:4]
    overlay_flow = LiveFlow(flows.create(subtract), FlowOptions(colour="video", formats=("png",)))
    predicted = predict_video(iter(frames), [make_task(("img", "flow"))], overlay_flow=overlay_flow)
    vectors = compute_flows(frames, 1)
    radius = float(np.linalg.norm(vectors, axis=3).max())
    np.testing.assert_allclose(predicted[1].flow, flow_to_picture(vectors[1], radius), atol=1)


def test_passes_that_resume_at_different_frames_are_aligned():
    tasks = [make_task(("img", "flow"), 3), make_task(("img",), 4)]
    expected = compute_maps(("img", "flow"), 3), compute_maps(("img",), 4)
    check_frames(predict_video(FRAMES, tasks, finished=9), *expected, start=8)


SHOWN = [0, 0, 1, 2, 2, 2, *range(3, 14), 13]
"""The frame of the scene that each frame of a video shows."""


def add_bars(frames, value=0):
    widths = [(0, 0), (4, 4), (8, 8), (0, 0)]
    return np.pad(frames, widths[: np.ndim(frames)], constant_values=value)


@pytest.mark.parametrize(("finished", "start"), [(0, 0), (10, 6), (11, 9)])
def test_bars_and_repeats_are_put_back(monkeypatch, finished, start):
    frames = add_bars(FRAMES[SHOWN])
    scene_maps = compute_maps(WITH_REFERENCES)
    maps = add_bars(scene_maps[SHOWN])
    log = SceneLog(read_map=lambda frame: np.uint8(np.rint(255 * maps[frame])))
    task = replace(make_task(WITH_REFERENCES), log=log)
    checked = []
    monkeypatch.setattr(SceneCheck, "add_frame", lambda _, *given: checked.append(given))
    monkeypatch.setattr(SceneCheck, "report", lambda *_: None)
    predicted = predict_video(frames, [task], overlay_flow=task.flow, finished=finished)
    check_frames(predicted, maps, frames=frames, start=start)
    np.testing.assert_array_equal(predicted[-3].flow, add_bars(compute_flows(FRAMES, 1))[12])
    assert not np.shares_memory(predicted[-2].maps[0], predicted[-1].maps[0])
    runs, images, masks = zip(*checked, strict=True)
    assert [number for number, run in enumerate(runs) for _ in run] == SHOWN
    np.testing.assert_array_equal(images, FRAMES)
    assert np.mean(np.array(masks)[:, 0] == (scene_maps > 0.5)) > 0.999


def test_a_network_without_flow_gets_the_bars_and_repeats():
    frames = add_bars(FRAMES[[0, 0, 1, 2]])
    plain = make_task(("img",))
    stage = plain.predictor.stage
    plain.predictor.stage = replace(stage, data=replace(stage.data, size=frames.shape[1:3]))
    predicted = predict_video(frames, [plain, make_task(("img", "flow"))])
    of_scene = add_bars(compute_maps(("img", "flow"), frames=FRAMES[:3])[[0, 0, 1, 2]])
    check_frames(predicted, compute_maps(("img",), frames=frames), of_scene, frames=frames)


def test_a_network_that_was_trained_with_bars_gets_them_beside_others(capsys):
    frames = add_bars(FRAMES[:9])
    inputs = ("img", "flow")
    task = make_task(inputs)
    stage = task.predictor.stage
    task.predictor.stage = replace(stage, data=replace(stage.data, size=frames.shape[1:3]))
    task.predictor.keeps_bars = True
    predicted = predict_video(frames, [make_task(inputs), task], overlay_flow=task.flow)
    of_scene = add_bars(compute_maps(inputs, frames=FRAMES[:9]))
    check_frames(predicted, of_scene, compute_maps(inputs, frames=frames), frames=frames)
    assert "not cropped" not in capsys.readouterr().err


@pytest.mark.parametrize(
    ("plain_videos", "videos_with_bars", "expected"), [(3, 1, True), (4, 1, False), (24, 8, True)]
)
def test_a_quarter_of_the_training_videos_make_bars_common(
    plain_videos, videos_with_bars, expected
):
    videos = [*[FRAMES] * plain_videos, *[add_bars(FRAMES)] * videos_with_bars]
    reader = SimpleNamespace(
        videos=videos, frames=videos.__getitem__, read=lambda video, frame, _: videos[video][frame]
    )
    assert are_bars_common([reader]) is expected


def test_bars_are_white_in_flow_images():
    overlay_flow = LiveFlow(flows.create(subtract), FlowOptions(formats=("png",)))
    first, _ = predict_video(add_bars(FRAMES[:2]), [], overlay_flow=overlay_flow)
    (expected,) = add_bars([flow_to_picture(subtract(*FRAMES[:2]))], 255)
    np.testing.assert_array_equal(first.flow, expected)


@pytest.mark.parametrize(
    ("shown", "scene"), [([0, 0, 1, 2], [0, 0, 1, 2]), ([0, 0, 1, 2, 3], [0, 1, 2, 3])]
)
def test_repeats_stay_if_the_scene_is_shorter_than_two_gaps(shown, scene):
    tasks = [make_task(("img", "flow"), 1, gap) for gap in (1, 2)]
    rows = range(4) if shown == scene else shown
    maps = (compute_maps(("img", "flow"), 1, gap, frames=FRAMES[scene])[rows] for gap in (1, 2))
    check_frames(predict_video(FRAMES[shown], tasks), *maps, frames=FRAMES[shown])


def test_each_frame_is_refined_with_its_own_background(monkeypatch):
    def estimate_backgrounds(source, start):
        yield None
        for number in itertools.count(start + 1):
            yield SimpleNamespace(refine=lambda saliency, img, number=number: saliency + number)

    monkeypatch.setattr(video_pass, "estimate_backgrounds", estimate_backgrounds)
    tasks = [make_task(("img", "flow"), model=model) for model in ("mixer", "static")]
    shown = [0, 0, 1, 2, 2, 2, 3]
    maps = compute_maps(("img", "flow"), frames=FRAMES[:4])[shown]
    refined = maps + np.reshape([0, 0, 2, 3, 3, 3, 6], (-1, 1, 1))
    check_frames(predict_video(FRAMES[shown], tasks), maps, refined, frames=FRAMES[shown])


@pytest.mark.parametrize("name", [None, "dss", "a2s"])
def test_the_crf_works_at_the_size_of_its_paper(name):
    image = FRAMES[0, :4, :6].repeat(8, 0).repeat(8, 1)
    image.flags.writeable = False
    task = make_task(("img",))
    predictor = task.predictor
    predictor.crf = name
    (frame,) = predict_video([image], [task])
    (saliency,) = frame.maps
    levels = predictor.finished(frame, 0, 0, saliency)
    if name == "a2s":
        small = np.array(Image.fromarray(image).resize(SIZE[::-1], Image.Resampling.BILINEAR))
        labels = crf.refine(small, saliency, name)
        assert 0.2 < labels.mean() < 0.8
        assert np.mean(levels == 255 * labels.repeat(2, 0).repeat(2, 1)) > 0.95
    elif name == "dss":
        np.testing.assert_array_equal(levels, np.floor(255 * crf.refine(image, saliency, name)))
    else:
        assert np.abs(levels - 255 * saliency).max() <= 0.5 and levels.shape == (32, 48)


@pytest.mark.parametrize("is_live", [False, True])
def test_the_callers_frames_and_engine_stay_in_its_thread(monkeypatch, is_live):
    threads = {}

    def watch(name, function):
        def note_thread(*arguments):
            threads.setdefault(name, set()).add(threading.current_thread())
            return function(*arguments)

        return note_thread

    class Frames:
        def __iter__(self):
            return map(watch("frames", np.copy), FRAMES)

    task = make_task(("img", "flow"), clip=1)
    stage = task.predictor.stage
    task.predictor.stage = replace(stage, data=replace(stage.data, flow="picture"))
    task = replace(task, flow=LiveFlow(flows.create(watch("engine", subtract)), FlowOptions()))
    monkeypatch.setattr(live, "flow_to_picture", watch("colours", flow_to_picture))
    monkeypatch.setattr(SceneCheck, "add_frame", watch("check", SceneCheck.add_frame))
    source = wrap_frames(iter(Frames()) if is_live else Frames())
    assert len(list(video_pass.predict_video(source, [task], Reporter(quiet=True)))) == len(FRAMES)
    caller = threading.current_thread()
    assert threads["frames"] == threads["engine"] == {caller}
    assert (caller in threads["colours"]) == is_live and caller not in threads["check"]


def test_live_frames_are_read_only_as_needed():
    frames = iter(list(FRAMES))
    source = wrap_frames(frames)
    task = make_task(("img", "flow"), clip=1)
    task = replace(task, flow=replace(task.flow, options=FlowOptions()))
    stage = task.predictor.stage
    task.predictor.stage = replace(stage, data=replace(stage.data, flow="picture"))
    given = (source, source.frames(), [task], Reporter(quiet=True), None, 0)
    with closing(frame_pass.predict_frames(*given)) as predicted:
        next(predicted)
        unread = len(list(frames))
    assert unread == len(FRAMES) - 4, "two groups may overlap, and each frame needs the next"


def test_a_gpu_gets_the_next_batch_before_it_is_awaited(monkeypatch):
    events = []

    def start_copy(maps):
        events.append("launch")
        return lambda: events.append("wait") or maps

    monkeypatch.setattr(frame_predictor, "start_copy_to_host", start_copy)
    task = make_task(("img",), clip=5)
    task.predictor.device = "cuda"
    with fake_gpu.computing():
        found = [frame.maps[0] for frame in predict_frames([task])]
    assert events == ["launch", "launch", "wait", "launch", "wait", "wait"]
    np.testing.assert_allclose(found, compute_maps(("img",), clip=5), atol=1e-5)
