"""Measure how well `vsodpipe stats` finds motion, copies and wrong masks, and its CPU time.

    python benchmarks/stats.py motion DAVIS ECSSD/images   moving objects against moving cameras
    python benchmarks/stats.py findings DAVIS              "nothing moves", with small objects
    python benchmarks/stats.py copies DAVIS                copies, leaks and false matches
    python benchmarks/stats.py masks DAVIS                 the rank of a swapped mask
    python benchmarks/stats.py speed DAVIS                 against `pack --engine dis`
    python benchmarks/stats.py scaling DAVIS               duplicates among 2,000 and 20,000 videos

DAVIS is the download of DAVIS-2016. `--split train` uses only its training videos, on which the
settings were chosen. `--keep FOLDER` keeps thumbnails between runs.
"""

import argparse
import io
import itertools
import os
import resource
import subprocess
import sys
import tempfile
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

import av
import cv2
import numpy as np

from vsodpipe.io import images
from vsodpipe.manifest.schema import Frame, Video
from vsodpipe.stats import duplicates, findings, measure
from vsodpipe.stats.table import FrameTable


@dataclass(frozen=True)
class MemoryDataset:
    """One video in memory."""

    frames: list
    masks: list | None

    def read_image(self, frame, **_):
        return self.frames[int(frame.name)]

    def read_mask(self, frame, **_):
        return self.masks[int(frame.name)]


def apply(function, frames, masks=None):
    """Return the result of `measure_video` or `make_thumbnails` for frames in memory."""
    gt = None if masks is None else "-"
    names = tuple(Frame(name=str(number), img="-", gt=gt) for number in range(len(frames)))
    video = Video(name="video", size=frames[0].shape[:2], frames=names)
    return function(MemoryDataset(frames, masks), video, lambda: None)


def make_thumbnails(frames):
    return apply(measure.make_thumbnails, frames)["thumbnails"]


class Davis:
    """The videos of DAVIS-2016."""

    def __init__(self, root, split, keep):
        self.root = root
        self.keep = keep
        splits = ("train", "val") if split == "all" else (split,)
        lists = [next(root.glob(f"ImageSets/*/{name}.txt")) for name in splits]
        rows = [row.split()[0] for file in lists for row in file.read_text().splitlines() if row]
        self.names = sorted({Path(row).parent.name or row for row in rows})

    def list_frames(self, name):
        return sorted((self.root / "JPEGImages/480p" / name).glob("*.jpg"))

    def read_frames(self, name, part=slice(None)):
        return [images.read_image(file) for file in self.list_frames(name)[part]]

    def read_masks(self, name, part=slice(None)):
        files = sorted((self.root / "Annotations/480p" / name).glob("*.png"))
        return [images.read_map(file) > 0 for file in files[part]]

    def remember(self, name, compute):
        """Return the arrays that `compute` returns by name, from `--keep` if they are there."""
        file = self.keep / f"{name}.npz"
        if not file.exists():
            np.savez(file, **compute())
        return dict(np.load(file))


def compress(image, quality=85):
    return cv2.imdecode(cv2.imencode(".jpg", image, [cv2.IMWRITE_JPEG_QUALITY, quality])[1], 1)


def recode(frames, crf):
    """Return frames after a round trip through H.264."""
    buffer = io.BytesIO()
    with av.open(buffer, "w", format="mp4") as container:
        options = {"crf": str(crf), "preset": "superfast", "threads": "1"}
        stream = container.add_stream("libx264", rate=24, options=options)
        stream.codec_context.height, stream.codec_context.width = frames[0].shape[:2]
        for frame in frames:
            container.mux(stream.encode(av.VideoFrame.from_ndarray(frame, "rgb24")))
        container.mux(stream.encode())
    buffer.seek(0)
    with av.open(buffer) as container:
        return [frame.to_ndarray(format="rgb24") for frame in container.decode(video=0)]


def halve(frames):
    return [cv2.resize(frame, (428, 240), interpolation=cv2.INTER_AREA) for frame in frames]


def measure_pairs(pairs):
    """Return the median motion and object motion of some pairs of frames."""
    results = [apply(measure.measure_video, pair) for pair in pairs]
    return [np.nanmedian([r[name][0] for r in results]) for name in ("motion", "object_motion")]


def run_motion(davis, arguments):
    """Tell DAVIS from still images that are panned, zoomed and rotated, all through JPEG."""
    videos = {}
    for name in davis.names:
        starts = np.linspace(0, len(davis.list_frames(name)) - 2, 5).astype(int)
        videos[name] = measure_pairs([davis.read_frames(name, slice(t, t + 2)) for t in starts])
    rng = np.random.default_rng(0)
    rows, columns = np.mgrid[:480, :854].astype(np.float32)
    scenes = {"moved still images": [], "parallax": [], "water": []}
    for number, file in enumerate(sorted(arguments.stills.glob("*.jpg"))[:50]):
        image = cv2.resize(images.read_image(file), (1100, 700), interpolation=cv2.INTER_CUBIC)
        pan = rng.uniform(-12, 12, 2)
        zoom = rng.uniform(-0.015, 0.015)
        angle = rng.uniform(-0.4, 0.4)
        views = []
        for t in range(4):
            matrix = cv2.getRotationMatrix2D((550, 350), angle * t, 1 + zoom * t)
            matrix[:, 2] += pan * t - (123, 110)
            views.append(compress(cv2.warpAffine(image, matrix, (854, 480))))
        scenes["moved still images"].append(measure_pairs(itertools.pairwise(views)))
        if number < 10:
            # a near post that passes twice as fast as the rest; ripples of 2 px on the lower half
            post = (abs(columns - 300) < 60).astype(np.float32)
            ripples = 2 * np.sin(rows / 9 + np.sin(columns / 40)) * (rows > 240)
            for scene, shift in (("parallax", 6 + 6 * post), ("water", ripples)):
                moved = cv2.remap(views[0], columns + shift, rows, cv2.INTER_LINEAR)
                scenes[scene].append(measure_pairs([[views[0], compress(moved)]]))
    real = np.array(list(videos.values()))
    for column, name in enumerate(("motion", "object_motion")):
        print(f"{name}: DAVIS {describe_range(real[:, column])}")
        for scene, values in scenes.items():
            still = np.array(values)[:, column]
            area = (real[:, column, None] > still).mean()
            print(f"  {scene}: {describe_range(still)}, area under the ROC curve {area:.3f}")
    lowest = sorted(videos, key=lambda name: videos[name][1])[:5]
    print("least object motion:", ", ".join(f"{n} {videos[n][1]:.2f}" for n in lowest))


def film_scene(scene, pan, side, rng):
    """Return 8 frames of a scene with sensor noise, in which a patch of `side` pixels moves."""
    top, left = rng.integers(60, 120), rng.integers(100, 260)
    patch = np.roll(scene, (90, 170), (0, 1))[top : top + side, left : left + side]
    frames = []
    for t in range(8):
        world = scene.copy()
        world[top : top + side, left + 4 * t : left + 4 * t + side] = patch
        shift = np.array([[1, 0, -pan * t], [0, 1, -pan * t / 3]])
        view = cv2.warpAffine(world, shift, (384, 216)) + rng.normal(0, 2, (216, 384, 1))
        frames.append(view.clip(0, 255).astype(np.uint8))
    return recode(frames, 23)


def find_claim(frames):
    """Return `still` or `camera` if `stats` says that of a video."""
    columns = apply(measure.measure_video, frames)
    columns["cut"] = np.zeros(len(frames), bool)
    names = tuple(Frame(name=str(number), img="-") for number in range(len(frames)))
    videos = [(None, Video(name="video", size=frames[0].shape[:2], frames=names))]
    table = FrameTable(videos, np.array([0, len(frames)]), columns, None, (), 0)
    kinds = [finding.kind for finding in findings.list_findings(table)]
    return next((kind for kind in kinds if kind in ("still", "camera")), "no claim")


def run_findings(davis, arguments):
    """Count the claims about the first frame of each video, filmed with and without an object."""
    scenes = [halve(davis.read_frames(name, slice(1)))[0] for name in davis.names]
    for pan, side in itertools.product((0, 2.6), (0, 6, 16)):
        rng = np.random.default_rng(0)
        claims = Counter(find_claim(film_scene(scene, pan, side, rng)) for scene in scenes)
        print(f"camera {pan} px a frame, object of {side} px: {dict(claims)}")


def describe_range(values):
    return f"{values.min():.2f} to {values.max():.2f} (median {np.median(values):.2f})"


def make_copies(davis, name):
    frames = davis.read_frames(name)
    small = halve(frames)
    boxed = [np.pad(frame, ((41, 41), (0, 0), (0, 0))) for frame in small]
    return {
        "original": make_thumbnails(frames),
        "re-encoded": make_thumbnails(recode([frame[:480, :854] for frame in frames], 32)),
        "halved": make_thumbnails(recode(small, 28)),
        "letterboxed": make_thumbnails(recode(boxed, 28)),
    }


def film_fixed_camera(davis, number):
    """Return recordings of one scene, with sensor noise, in which objects of DAVIS pass."""
    rng = np.random.default_rng(number)
    (scene,) = halve(davis.read_frames(davis.names[number], slice(1)))
    recordings = {}
    for take, name in enumerate(rng.choice(davis.names, 12, replace=False)):
        sprite, mask = (read(name, slice(1))[0] for read in (davis.read_frames, davis.read_masks))
        x, y, width, height = cv2.boundingRect(mask.view(np.uint8))
        side = (20, 40, 80)[take % 3]
        sprite, mask = (
            cv2.resize(image[y : y + height, x : x + width], (side, side))
            for image in (sprite, mask.view(np.uint8))
        )
        # half of the objects take the same path at the same speed
        top, speed = (120, 6) if take < 6 else (rng.integers(160), rng.integers(1, 9))
        frames = []
        for t in range(40):
            frame = scene + rng.integers(-4, 5, scene.shape[:2], np.int16)[..., None]
            if t >= 8:  # the scene is empty at first
                left = speed * (t - 8)
                frame[top : top + side, left : left + side][mask > 0] = sprite[mask > 0]
            frames.append(frame.clip(0, 255).astype(np.uint8))
        recordings[f"take {take}"] = make_thumbnails(recode(frames, 23))
        recordings[f"copy {take}"] = make_thumbnails(recode(frames, 32))
    return recordings


def render_flat_videos():
    rng = np.random.default_rng(0)
    ramp = np.linspace(0, 1, 428)[None, :, None] * np.ones((240, 1, 3))
    levels = [(0, 0), (0, 0), (16, 0), (128, 0), (255, 0), (255, 0), (20, 200), (30, 180)]
    noisy = (
        [low + span * ramp + rng.integers(-2, 3, ramp.shape) for _ in range(6)]
        for low, span in levels
    )
    return [make_thumbnails([f.clip(0, 255).astype(np.uint8) for f in frames]) for frames in noisy]


def count_found(title, originals, copies, names):
    """Print how many `copies` are matched with their `originals`, all in one dataset."""
    overlaps = duplicates.find_overlaps([*originals, *copies])
    count = len(originals)
    true = {o.earlier_video: o for o in overlaps if o.video == o.earlier_video + count}
    frames = sum(len(overlap.frames) for overlap in true.values())
    missed = [name for number, name in enumerate(names) if number not in true]
    print(
        f"{title}: {len(true)} of {count} videos, {frames} of {sum(map(len, copies))} frames, "
        f"{len(overlaps) - len(true)} other matches; missed: {', '.join(missed) or 'none'}"
    )


def run_copies(davis, arguments):
    """Match copies of DAVIS videos, and what only looks like copies."""
    videos = [davis.remember(n, lambda n=n: make_copies(davis, n)) for n in davis.names]
    originals = [video["original"] for video in videos]
    pairs = list(itertools.combinations(originals, 2))
    matches = sum(bool(duplicates.find_overlaps(pair)) for pair in pairs)
    print(f"originals: {matches} matches among {len(pairs)} pairs, each on its own")
    copies = {kind: [v[kind] for v in videos] for kind in ("re-encoded", "halved", "letterboxed")}
    copies["trimmed to a third"] = [v[len(v) // 3 : 2 * len(v) // 3] for v in copies["halved"]]
    copies["one frame"] = [v[len(v) // 2 :][:1] for v in copies["halved"]]
    copies["every third frame"] = [v[::3] for v in copies["halved"]]
    for kind, own in copies.items():
        count_found(kind, originals, own, davis.names)
    odd = [video[1::2] for video in copies["re-encoded"]]
    count_found("odd against even", [video[::2] for video in originals], odd, davis.names)
    thirds = [part for v in originals for part in (v[: len(v) // 3], v[-(len(v) // 3) :])]
    matched = [davis.names[o.video // 2] for o in duplicates.find_overlaps(thirds)]
    print(f"first against last third of a video: {len(matched)} matches {', '.join(matched)}")
    print(f"flat videos: {len(duplicates.find_overlaps(render_flat_videos()))} matches")
    for number in range(0, len(davis.names), 10):
        name = davis.names[number]
        scene = davis.remember(f"fixed {name}", lambda n=number: film_fixed_camera(davis, n))
        takes = [f"take {take}" for take in range(12)]
        recorded = [scene[take] for take in takes]
        recoded = [scene[take.replace("take", "copy")] for take in takes]
        count_found(f"fixed camera in {name}, with copies", recorded, recoded, takes)
        halves = ([take[::2] for take in recorded], [take[1::2] for take in recoded])
        count_found("  odd against even", *halves, takes)


def run_masks(davis, arguments):
    """Rank a mask of another video, put in the middle of each video in turn, among all frames."""
    jumps = []
    swapped = []
    for name, other in zip(davis.names, np.roll(davis.names, 1), strict=True):
        frames = davis.read_frames(name)
        masks = davis.read_masks(name)
        jumps.append(apply(measure.measure_video, frames, masks)["mask_jump"])
        t = len(frames) // 2
        (foreign,) = davis.read_masks(other, slice(10, 11))
        foreign = cv2.resize(foreign.view(np.uint8), masks[t].shape[::-1]) > 0
        part = [masks[t - 1], foreign, masks[t + 1]]
        swapped.append(apply(measure.measure_video, frames[t - 1 : t + 2], part)["mask_jump"][:2])
    natural = np.concatenate(jumps)
    # the frame before the swapped one jumps too, and may rank above it
    ranks = np.array([1 + (natural >= own).sum() + (first >= own) for first, own in swapped])
    print(f"true masks: median {np.nanmedian(natural):.2f}, the ten worst", end=" ")
    print(np.sort(np.nan_to_num(natural))[-10:].round(2))
    print(f"swapped masks: {describe_range(np.array(swapped)[:, 1])}; ranks {np.sort(ranks)}")
    print(f"{(ranks <= 10).sum()} of {len(ranks)} are among the ten worst of {len(natural)} frames")


def time_command(folder, *words):
    """Run vsodpipe, and return its CPU time in seconds."""
    start = resource.getrusage(resource.RUSAGE_CHILDREN)
    environment = {**os.environ, "XDG_CACHE_HOME": f"{folder}/cache"}
    command = [sys.executable, "-m", "vsodpipe", *map(str, words), "--quiet"]
    subprocess.run(command, cwd=folder, env=environment, check=True, stdout=subprocess.DEVNULL)
    end = resource.getrusage(resource.RUSAGE_CHILDREN)
    return end.ru_utime + end.ru_stime - start.ru_utime - start.ru_stime


def run_speed(davis, arguments):
    """Pack videos with their masks into a raw store of 384x384, and compute its statistics."""
    names = davis.names[: arguments.videos]
    frames = sum(len(davis.list_frames(name)) for name in names)
    with tempfile.TemporaryDirectory() as folder:
        for name in names:
            video = Path(folder, "datasets/clips", name)
            video.mkdir(parents=True)
            (video / "RGB").symlink_to(davis.root.resolve() / "JPEGImages/480p" / name)
            (video / "GT").symlink_to(davis.root.resolve() / "Annotations/480p" / name)
        options = ("--engine", "dis", "--size", 384, "--flow", arguments.flow, "--out", "a.zarr")
        pack = time_command(folder, "pack", "clips", *options)
        print(f"pack of {frames} frames: {pack:.1f} s")
        for title in ("stats", "stats again"):
            seconds = time_command(folder, "stats", "a.zarr")
            print(f"{title}: {seconds:.1f} s, {seconds / pack:.2f} of pack")


def run_scaling(davis, arguments):
    """Search videos of 24 frames of which 1 % are copies: of many scenes, and of a fixed camera."""
    sources = [davis.remember(n, lambda n=n: make_copies(davis, n)) for n in davis.names]
    sources = [video["original"] for video in sources]
    rng = np.random.default_rng(0)

    def mix_scenes():
        """Return a mosaic of four videos."""
        video = np.empty((24, 18, 32), np.uint8)
        for top, left in itertools.product((0, 9), (0, 16)):
            source = sources[rng.integers(len(sources))]
            t, y, x = rng.integers((len(source) - 23, 10, 17))
            video[:, top : top + 9, left : left + 16] = source[t : t + 24, y : y + 9, x : x + 16]
        return video

    def pass_camera():
        """Return a fixed scene through which a random texture moves."""
        video = np.repeat(sources[0][:1], 24, 0)
        texture = rng.integers(0, 256, (4, 4))
        path = np.linspace(*rng.integers((15, 29), size=(2, 2)), 24)
        for frame, (y, x) in zip(video, path, strict=True):
            frame[int(y) : int(y) + 4, int(x) : int(x) + 4] = texture
        return video

    for title, render in (("many scenes", mix_scenes), ("one fixed camera", pass_camera)):
        for count in arguments.counts:
            copies = count // 100
            videos = [render() for _ in range(count - copies)]
            noisy = (video + rng.normal(0, 1, video.shape) for video in videos[:copies])
            videos += [video.clip(0, 255).round().astype(np.uint8) for video in noisy]
            start = time.process_time()
            overlaps = duplicates.find_overlaps(videos)
            seconds = time.process_time() - start
            true = sum(o.video == o.earlier_video + count - copies for o in overlaps)
            print(
                f"{title}, {count} videos: {seconds:.1f} s, {true} of {copies} copies, "
                f"{len(overlaps) - true} other matches"
            )


GOALS = {
    "motion": run_motion,
    "findings": run_findings,
    "copies": run_copies,
    "masks": run_masks,
    "speed": run_speed,
    "scaling": run_scaling,
}


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("goal", choices=GOALS)
    parser.add_argument("davis", type=Path)
    parser.add_argument("stills", type=Path, nargs="?", help="a folder of JPEG images, for motion")
    parser.add_argument("--split", choices=("train", "val", "all"), default="all")
    parser.add_argument("--keep", type=Path)
    parser.add_argument("--videos", type=int, default=10, help="for speed")
    parser.add_argument("--flow", choices=("images", "vectors"), default="images", help="for speed")
    parser.add_argument("--counts", type=int, nargs="+", default=(2000, 20000), help="for scaling")
    arguments = parser.parse_args()
    if arguments.goal == "motion" and arguments.stills is None:
        parser.error("motion needs a folder of still images")
    cv2.setNumThreads(1)
    with tempfile.TemporaryDirectory() as folder:
        keep = arguments.keep or Path(folder)
        keep.mkdir(parents=True, exist_ok=True)
        GOALS[arguments.goal](Davis(arguments.davis, arguments.split, keep), arguments)


if __name__ == "__main__":
    main()
