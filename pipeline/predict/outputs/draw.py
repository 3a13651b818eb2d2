"""Draw a frame with its flow and masks as one image, for notebooks and quick checks."""

from collections.abc import Mapping
from typing import Any

import numpy as np
from numpy.typing import NDArray
from PIL import Image

from vsodpipe.errors import DataError
from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.io.image_arrays import quantise_maps, to_array, to_channels_last, to_rgb
from vsodpipe.io.images import check_size
from vsodpipe.predict.outputs import overlay


def draw(img: Any, flow: Any = None, **masks: Any) -> Image.Image:
    """Return a PIL image of a frame, its flow and its named masks side by side.

    Args:
        img: An image, (H, W, 3) or a tensor (3, H, W), uint8 or floats in 0..1; or a sample, whose
            flow and mask are drawn too. The frames of a sample are drawn one below the other.
        flow: Vectors (H, W, 2) in pixels or a flow image, channels first or last.
        **masks: Saliency maps or masks (H, W) or (1, H, W): bool, floats in 0..1, or uint8 levels.

    Examples:
        >>> import vsodpipe as vp
        >>> sample = vp.VideoDataset("DEMO_test")[0]
        >>> vp.draw(sample, prediction=sample["flow"].std(0)).save("frame.png")
    """
    if isinstance(img, Mapping):
        return _draw_sample(img, flow, masks)
    frame = to_rgb(img)
    titles = ["frame"]
    panels = [frame]
    if flow is not None:
        vectors = to_channels_last(flow, (2, 3))
        image = flow_to_picture(vectors) if vectors.shape[-1:] == (2,) else to_rgb(flow)
        titles.append("flow")
        panels.append(_check_size("flow", image, frame))
    for name, mask in masks.items():
        titles.append(name)
        panels.append(
            overlay.paint_saliency(frame, _check_size(name, _to_grey_levels(name, mask), frame))
        )
    grid = overlay.make_grid(titles, frame.shape[:2])
    resized = [overlay.resize(panel, grid.panel) for panel in panels]
    return Image.fromarray(overlay.Canvas(grid).draw(resized, ""))


def _draw_sample(sample: Mapping[str, Any], flow: Any, masks: dict[str, Any]) -> Image.Image:
    if not hasattr(sample.get("img"), "ndim"):
        raise DataError("img: expected an image, or a sample with an image under the key img.")
    flow = sample.get("flow") if flow is None else flow
    masks = {**({"gt": sample["gt"]} if "gt" in sample else {}), **masks}
    if sample["img"].ndim == 3:
        return draw(sample["img"], flow, **masks)
    count = len(sample["img"])
    for name, value in {"flow": flow, **masks}.items():
        if value is not None and len(value) != count:
            raise DataError(f"{name}: expected one per frame ({count}), got {len(value)}.")
    rows = [
        draw(
            sample["img"][t],
            None if flow is None else flow[t],
            **{name: mask[t] for name, mask in masks.items()},
        )
        for t in range(count)
    ]
    return Image.fromarray(np.concatenate([np.asarray(row) for row in rows]))


def _to_grey_levels(name: str, mask: Any) -> NDArray[np.uint8]:
    """Return a mask as levels (H, W)."""
    array = to_array(mask)
    if array.ndim == 3 and 1 in (array.shape[0], array.shape[2]):
        array = array[0] if array.shape[0] == 1 else array[..., 0]
    if array.ndim != 2 or not array.size:
        raise DataError(f"{name}: expected a mask (H, W) or (1, H, W), got {array.shape}.")
    if array.dtype == np.bool_ or (array.dtype.kind in "iu" and array.max() <= 1):
        array = array.astype(np.float32)
    return quantise_maps(name, array)


def _check_size(name: str, image: NDArray[np.uint8], frame: NDArray[np.uint8]) -> NDArray[np.uint8]:
    check_size(name, image.shape[:2], frame.shape[:2], "like the frame", "Resize it.")
    return image
