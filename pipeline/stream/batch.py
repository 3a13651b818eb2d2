"""Making batches: read, augment, resize and normalise the chosen frames, reusing memory.

Shapes: B samples of a batch, T frames of a sample, C channels, H W rows and columns.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np
import torch
from numpy.typing import NDArray
from torch.utils.data import get_worker_info

from vsodpipe.models.recipe import Augment, Data
from vsodpipe.store.reader import Store
from vsodpipe.stream import transforms
from vsodpipe.stream.augmentation import augment
from vsodpipe.stream.buffers import Buffers
from vsodpipe.stream.readers import (
    Reader,
    Sample,
    Take,
    array_type,
    compose_stored,
    is_zero,
    load_clip,
    read_stored,
    tensors,
)
from vsodpipe.stream.sampling import Draw

PLAIN = Augment()
"""No augmentation."""


class Pick(NamedTuple):
    """The frames of a sample."""

    reader: int
    video: int
    anchor: int
    frames: tuple[int, ...]
    valid: tuple[bool, ...]
    references: tuple[int, ...]
    rng: Draw
    """Random numbers for the augmentation."""


class _Video(NamedTuple):
    dataset: str
    number: int
    name: str
    frames: list[str]
    native: tuple[int, int]
    stored: tuple[int, int] | None
    """Stored (height, width), None if read from files."""
    start: int
    """Number of its first frame in the store."""


class _Chosen(NamedTuple):
    """The frames of a sample and their augmentation."""

    place: int
    """Position in the batch."""
    video: _Video
    frames: tuple[int, ...]
    drawn: list[transforms.Change]
    """One for all frames, or one per frame."""
    step: int
    """Distance between the frames of a clip; 1 for references."""


class Samples:
    """Makes batches from `readers`; may be used by several threads.

    With `tell_flips`, a batch also has `flipped`, bool (B, T), for labels that are refined later.
    With `compose_flow`, the flow vectors of a clip that skips frames lead to its next frame.
    """

    def __init__(
        self,
        readers: Sequence[Reader],
        data: Data,
        augment: Augment = PLAIN,
        *,
        tell_flips: bool = False,
        compose_flow: bool = True,
    ) -> None:
        self._readers, self._data, self._augment = list(readers), data, augment
        self._tell_flips = tell_flips
        self._compose_flow = compose_flow and data.flow == "vectors"
        self._soft = data.masks == "soft"
        self._changes = transforms.changes(augment)
        keys = dict.fromkeys((*data.aux_inputs, "flow"))
        self._lacking = [
            {
                key
                for key in keys
                if is_zero(key, reader, data) or (key in data.aux_inputs and not reader.holds(key))
            }
            for reader in readers
        ]
        self._videos = [_videos(reader) for reader in readers]
        self._buffers = Buffers()
        self._pin = torch.cuda.is_available()  # a slow call, so only once

    def build(self, picks: list[Pick], size: tuple[int, int] | None = None) -> Sample:
        """Return the samples as one batch: tensors (B, ...), and lists of keys and sizes.

        `size` (H, W) replaces that of the recipe. Images are channels-last in memory. Raises
        DataError for a file that does not decode.
        """
        data = self._data
        # img is always read, as it gives the size of empty masks
        inputs = dict.fromkeys(k for k in data.inputs if not k.startswith("ref_"))
        gt = ("gt",) if data.labels else ()
        keys = tuple(dict.fromkeys(("img", *inputs, *data.aux_inputs, *gt)))
        size = size or (data.size[0], data.size[1])
        raw = self._read(picks, [pick.frames for pick in picks], keys, size)
        if data.references:
            keys = tuple(k for k in keys if k in ("img", "flow"))
            beside = self._read(picks, [pick.references for pick in picks], keys, size)
            raw |= {f"ref_{key}": value for key, value in beside.items()}
        raw["valid"] = np.array([pick.valid for pick in picks], np.bool_)
        sample: Sample = {key: self._tensor(key, array) for key, array in raw.items()}
        if any(self._lacking):
            for place, pick in enumerate(picks):
                for key in sample:
                    if key.removeprefix("ref_") in self._lacking[pick.reader]:
                        sample[key][place] = 0
        videos = [self._videos[pick.reader][pick.video] for pick in picks]
        sample["key"] = [
            (video.dataset, video.name, video.frames[pick.anchor])
            for video, pick in zip(videos, picks, strict=True)
        ]
        sample["size"] = [video.native for video in videos]
        return sample

    def _read(
        self,
        picks: list[Pick],
        frames: list[tuple[int, ...]],
        keys: tuple[str, ...],
        size: tuple[int, int],
    ) -> dict[str, NDArray[Any]]:
        """Return the arrays of `keys`, augmented and resized.

        Images are uint8 (B, T, H, W, C), flow vectors float32 (B, T, 2, H, W).
        """
        count = len(picks), len(frames[0])
        arrays = {key: self._array(key, (*count, *size)) for key in keys}
        chosen = [
            self._choose(place, pick, numbers)
            for place, (pick, numbers) in enumerate(zip(picks, frames, strict=True))
        ]
        parts: dict[tuple[int, tuple[int, int] | None], list[_Chosen]] = {}
        for pick, clip in zip(picks, chosen, strict=True):
            parts.setdefault((pick.reader, clip.video.stored), []).append(clip)
        for (number, stored), part in parts.items():
            reader, lacking = self._readers[number], self._lacking[number]
            out = {key: array for key, array in arrays.items() if key not in lacking}
            if isinstance(reader, Store):
                self._from_store(reader, stored == size, part, out)
                continue
            for one in part:
                video, flow = one.video.number, self._data.flow
                read = load_clip(reader, video, one.frames, tuple(out), flow, soft=self._soft)
                self._change(one, read, out)
        if self._data.features:
            arrays["features"] = self._read_features(picks, chosen)
        if "gt" in keys and self._tell_flips:
            flips = np.array([clip.drawn[0].flip for clip in chosen])
            arrays["flipped"] = np.repeat(flips[:, None], count[1], 1)
        return arrays

    def _read_features(self, picks: list[Pick], chosen: list[_Chosen]) -> NDArray[np.float16]:
        """Return the cached features (B, T, C, h, w) of the samples, flipped with their frames."""
        clips = []
        for pick, clip in zip(picks, chosen, strict=True):
            store = self._readers[pick.reader]
            assert isinstance(store, Store) and store.features is not None
            features = np.empty((len(clip.frames), *store.features.layout.shape), np.float16)
            store.features.read_into([clip.video.start + frame for frame in clip.frames], features)
            # references have a flip each, the frames of a clip share one
            flips = np.broadcast_to([change.flip for change in clip.drawn], len(features))
            features[flips] = features[flips][..., ::-1]
            clips.append(features)
        return np.stack(clips)

    def _choose(self, place: int, pick: Pick, frames: tuple[int, ...]) -> _Chosen:
        # one change for all frames of a clip, but one for each reference
        count = 1 if frames is pick.frames else len(frames)
        drawn = [transforms.NOTHING]
        if self._changes:
            drawn = [transforms.draw(self._augment, pick.rng()) for _ in range(count)]
        step = frames[1] - frames[0] if frames is pick.frames and len(frames) > 1 else 1
        return _Chosen(place, self._videos[pick.reader][pick.video], frames, drawn, step)

    def _from_store(
        self, store: Store, fits: bool, chosen: list[_Chosen], out: dict[str, NDArray[Any]]
    ) -> None:
        """Read samples of the same stored size at once, directly into the batch if possible."""
        data, arrays = self._data, out
        take: Take = self._take
        if not fits or len(chosen) < len(out["img"]):  # shapes vary, so buffers are not reused
            shape = (len(chosen), len(chosen[0].frames), *store.stored_size(chosen[0].video.start))
            take = np.empty
            arrays = {key: np.empty(*array_type(key, data.flow, shape)) for key in out}
        rows = np.array([clip.video.start + frame for clip in chosen for frame in clip.frames])
        flat = {key: array.reshape(-1, *array.shape[2:]) for key, array in arrays.items()}
        read_stored(store, rows, flat, data.flow, soft=self._soft, take=take)
        if self._compose_flow and "flow" in arrays:
            for sample, flow in zip(chosen, arrays["flow"], strict=True):
                if sample.step > 1:
                    compose_stored(store, sample.video.number, sample.frames, sample.step, flow)
        if arrays is out and not self._changes:
            return
        for number, sample in enumerate(chosen):
            clip = {key: array[number] for key, array in arrays.items()}
            if not (fits and all(change.only_flips for change in sample.drawn)):
                self._change(sample, tensors(clip), out)
                continue
            for t in (t for t, change in enumerate(sample.drawn) if change.flip):
                for array in clip.values():
                    transforms.flip_in_place(array[t : t + 1] if len(sample.drawn) > 1 else array)
            if arrays is not out:
                for key, array in out.items():
                    array[sample.place] = clip[key]

    def _change(
        self, one: _Chosen, clip: transforms.ClipTensors, out: dict[str, NDArray[Any]]
    ) -> None:
        """Augment and resize a clip, and write it to its place in the batch."""
        rule, soft, size = self._data.resize, self._soft, out["img"].shape[2:4]
        parts = [clip]
        if len(one.drawn) > 1:  # each frame has its own
            parts = [{k: v[t : t + 1] for k, v in clip.items()} for t in range(len(one.frames))]
        if rule == "bicubic":  # before flipping, as that shifts resized masks by a pixel
            parts = [transforms.resize(c, size, rule, soft=soft) for c in parts]
        if any(change != transforms.NOTHING for change in one.drawn):
            # a flip alone is resized exactly like a sample without augmentation
            exact = rule != "bilinear" or all(change.only_flips for change in one.drawn)
            enlarge_to = None if exact else (size[0], size[1])
            parts = [
                augment(part, change, one.video.native, soft=soft, enlarge_to=enlarge_to)
                for part, change in zip(parts, one.drawn, strict=True)
            ]
        parts = [transforms.resize(c, size, rule, soft=soft) for c in parts]
        for key, array in out.items():
            value = torch.cat([part[key] for part in parts]) if len(parts) > 1 else parts[0][key]
            pictures = value.dtype == torch.uint8
            array[one.place] = (value.permute(0, 2, 3, 1) if pictures else value).numpy()

    def _tensor(self, key: str, array: NDArray[Any]) -> torch.Tensor:
        """Return (B, T, C, H, W), without T for single frames, and without C, H and W for flags.

        Images become float32 unless the recipe asks for uint8.
        """
        data = self._data
        if data.sample == "frame" and not key.startswith("ref_"):
            array = array[:, 0]
        tensor = torch.from_numpy(array)
        if array.dtype != np.uint8:
            return tensor
        if not data.uint8:
            floats = torch.from_numpy(self._take(array.shape, np.float32, True))
            # frame by frame, to stay in the processor's cache
            for picture, out in zip(tensor.flatten(0, -4), floats.flatten(0, -4), strict=True):
                transforms.write_floats(key, picture, out, data)
            tensor = floats
        return tensor.movedim(-1, -3)

    def _array(self, key: str, frames: tuple[int, ...]) -> NDArray[Any]:
        data = self._data
        shape, kind = array_type(key, data.flow, frames)
        # uint8 images that will be converted to float are not handed out
        return self._take(shape, kind, data.uint8 or kind == np.float32)

    def _take(self, shape: tuple[int, ...], kind: Any, handed_out: bool = False) -> NDArray[Any]:
        # in a worker process, the parent does the pinning
        pinned = handed_out and self._pin and get_worker_info() is None
        return self._buffers.take(shape, kind, pinned)


def _videos(reader: Reader) -> list[_Video]:
    videos = []
    for number, name in enumerate(reader.videos):
        start = int(reader.offsets[number]) if isinstance(reader, Store) else 0
        stored = reader.stored_size(start) if isinstance(reader, Store) else None
        about = reader.frames(number), reader.size(number), stored, start
        videos.append(_Video(reader.dataset, number, name, *about))
    return videos
