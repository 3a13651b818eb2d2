"""`vsodpipe run` on synthetic clips: flow, manifest, store, training, evaluation, report.

A fish, a car, a kite, an elephant and a boat move through landscapes. Their exact masks and flow
are known, so the flow engine and the trained network can both be evaluated, offline.
"""

from contextlib import chdir, closing
from dataclasses import replace
from pathlib import Path

import numpy as np

from vsodpipe import flows, models
from vsodpipe.datasets import catalogue
from vsodpipe.errors import DataError
from vsodpipe.io import contact_sheet
from vsodpipe.io import images as io_images
from vsodpipe.io.files import is_free, remove, write_bytes
from vsodpipe.io.video import video_writer
from vsodpipe.manifest.source import Source, read_manifest
from vsodpipe.models.recipe import Stage
from vsodpipe.predict import default
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.run import job as run_job
from vsodpipe.run.options import Network, RunOptions
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score.metrics import flow_error
from vsodpipe.synthetic import SCENES, MadeClip, make_clip

FRAMES = 16
SIZE = (180, 320)
VIDEOS = {"DEMO_train": 10, "DEMO_test": 5}
PRETRAINED = ("objects", "motion")
"""The pretrained networks that come with vsodpipe; those that need no download are shown first."""
MODEL = "dbsnet"
STAGE = "debug"
ENGINE = "dis"
MARK = "vsodpipe-demo.txt"
WRITTEN = (
    *("datasets", "manifests", "run", "baselines", "scores"),
    *("table.md", "report.html", "demo.png", "video.mp4"),
)
"""What a new demo replaces, besides the maps of `PRETRAINED`."""


def run(out: Path, reporter: Reporter) -> Outcome:
    """Run the demo in folder `out`. Raises DataError if the folder holds anything else.

    The value has the scores of each method, the mean end-point error of the engine's flow in
    pixels, and the mean length of the exact flow: the error of an engine that sees no motion.
    """
    _prepare_folder(out)
    reporter.say(f"working in {out}")
    with chdir(out):  # the results record paths that start here, so the folder can be moved
        outcome = _run_steps(reporter)
    written = {what: out / path for what, path in outcome.value["written"].items()}
    return Outcome(
        outcome.value | {"written": written},
        (f"wrote {written['report']} and {written['picture']}, beside the data and the run",),
        "follow the tutorial, docs/tutorial.md in the repository. It begins with video files.",
        shown=outcome.shown,
    )


def _run_steps(reporter: Reporter) -> Outcome:
    """Run the demo in the working directory."""
    root = Path("datasets")
    clips = {name: _write_clips(root / name, count) for name, count in VIDEOS.items()}
    _write_video(Path("video.mp4"), clips["DEMO_test"]["fish"])

    networks = _choose_networks()
    options = RunOptions(
        name="demo",
        networks=networks,
        engine=ENGINE,
        out=Path(),
        manifests=Path("manifests"),
        data=root,
        device="cpu",
        workers=1,  # more take longer to start than to evaluate these few frames
    )
    comparison = run_job.run(options, reporter)
    comparison.raise_fault()

    source = read_manifest(Path(comparison.value["manifest"]))
    _write_sheet(Path("demo.png"), source, {network.name: network.maps for network in networks})
    error, motion = _measure_flow_error(
        root / "DEMO_test", clips["DEMO_test"], flows.create(ENGINE)
    )
    written = {
        "frames, masks, flow": root,
        "manifests": source.file,
        "store": root / "DEMO_train.zarr",
        **{f"maps of {network.name}": network.maps for network in networks if not network.run},
        "run, weights, maps": "run",
        "table": comparison.value["table"],
        "report": comparison.value["report"],
        "picture": "demo.png",
        "video": "video.mp4",
    }
    scores = {row["method"]: row["scores"] for row in comparison.value["rows"]}
    flow = (
        f"Flow ({ENGINE}): end-point error {error:.2f} px; the true flow is {motion:.2f} px long."
    )
    value = {"scores": scores, "end_point_error": error, "motion": motion, "written": written}
    return Outcome(value, shown=(*comparison.shown, flow))


def _prepare_folder(out: Path) -> None:
    if out.exists() and not (out / MARK).is_file():
        if not out.is_dir() or not is_free(out):
            raise DataError(f"{out}: already exists and is not a demo folder. Use --out FOLDER.")
    for name in (*PRETRAINED, *WRITTEN):
        remove(out / name)
    write_bytes(out / MARK, b"Written by vsodpipe demo, which replaces what it wrote here.\n")


def _choose_networks() -> list[Network]:
    """Return the pretrained networks that work offline, and a small DBSNet to train."""
    names = [name for name in PRETRAINED if default.is_available_offline(name)]
    trained = Network(
        name=f"{MODEL} ({STAGE})",
        model=MODEL,
        run=Path("run"),
        maps=Path("run", "maps"),
        stages=(_choose_stage(),),
    )
    return [*(Network(name=name, model=name, maps=Path(name)) for name in names), trained]


def _choose_stage() -> Stage:
    stage = models.stages(MODEL)[STAGE]
    data = replace(stage.data, datasets=("DEMO_train",), source="store")
    return replace(stage, data=data, epochs=2, steps_per_epoch=60)


def _write_clips(folder: Path, count: int) -> dict[str, MadeClip]:
    """Write `count` clips as frames and masks; return them by name, with their exact flow."""
    first_seed = sum(map(ord, folder.name))  # train and test clips differ
    clips = {}
    for number in range(count):
        again, scene = divmod(number, len(SCENES))
        clip = make_clip(first_seed + number, FRAMES, size=SIZE, scene=SCENES[scene])
        name = SCENES[scene] + (f"{again + 1}" if again else "")
        for t in range(FRAMES):
            write_bytes(folder / name / "RGB" / f"{t:05d}.jpg", io_images.encode_jpeg(clip.img[t]))
            mask = clip.gt[t].astype(np.uint8) * 255
            write_bytes(folder / name / "GT" / f"{t:05d}.png", io_images.encode_png(mask))
        clips[name] = clip
    return clips


def _write_video(path: Path, clip: MadeClip) -> None:
    with closing(video_writer.VideoWriter(path, SIZE, rate=12)) as writer:
        for frame in clip.img:
            writer.write(frame)
        writer.finish()


def _measure_flow_error(
    folder: Path, clips: dict[str, MadeClip], engine: flows.Engine
) -> tuple[float, float]:
    """Return the engine's mean end-point error in pixels, and the mean length of the exact flow."""
    dataset = catalogue.find(str(folder), folder.parent)
    errors, lengths = [], []
    for video in dataset.videos:
        exact = clips[video.name].flow[:-1]
        for flow, truth in zip(engine.clip(video.images()), exact, strict=True):
            errors.append(flow_error.measure_flow_error(flow, truth).epe)
            lengths.append(flow_error.measure_flow_error(np.zeros_like(truth), truth).epe)
    return float(np.mean(errors)), float(np.mean(lengths))


def _write_sheet(path: Path, source: Source, networks: dict[str, Path]) -> None:
    """Draw a frame of each video with its mask, its flow and the maps of the networks."""
    dataset = Dataset.from_name(source, "DEMO_test")
    rows = []
    for video in dataset.videos:
        frame = video.frames[FRAMES // 2]
        cells: list[contact_sheet.Cell] = [
            dataset.read_image(frame),
            dataset.read_mask(frame),
            dataset.read_image(frame, "flow"),
            *(
                io_images.read_map(maps / dataset.name / video.name / f"{frame.name}.png")
                for maps in networks.values()
            ),
        ]
        rows.append((video.name, cells))
    contact_sheet.contact_sheet(rows, ["frame", "mask", "flow", *networks], path)
