"""Albumentations with correct flow: it moves the pixels, and this adapts their directions."""

import albumentations as A
import numpy as np

import vsodpipe as vp
from vsodpipe.flows.colour import turned

PIPELINE = A.Compose(
    [
        A.HorizontalFlip(),
        A.Affine(scale=(1, 1.2), keep_ratio=True, rotate=(-15, 15)),
        A.ColorJitter(),
    ],
    additional_targets={"flow": "mask"},  # moved with the frame, but not jittered
    keypoint_params=A.KeypointParams("xy", remove_invisible=False),
)
AXES = np.float32([[0, 0], [10, 0], [0, 10]])


def augment(sample, pipeline=PIPELINE):
    """Transform a frame. Vectors follow any affine change; images flips, rotations and zooms."""
    img, flow, gt = (sample[key].permute(1, 2, 0).numpy() for key in ("img", "flow", "gt"))
    is_image = flow.shape[2] == 3
    # borders are filled with 0, while a flow image without motion is white
    result = pipeline(image=img, mask=gt, flow=255 - flow if is_image else flow, keypoints=AXES)
    points = np.float32(result["keypoints"])
    axes = (points[1:] - points[0]) / 10  # where a step to the right and a step down now lead
    if is_image:
        angle = np.degrees(np.arctan2(*axes[1]))
        flow = turned(255 - result["flow"], mirrored=np.linalg.det(axes) < 0, angle=angle)
    else:
        flow = result["flow"] @ axes
    arrays = {"img": result["image"], "flow": flow, "gt": result["mask"]}
    return {key: np.ascontiguousarray(array).transpose(2, 0, 1) for key, array in arrays.items()}


if __name__ == "__main__":
    # turn_flow=False: the transform adapts the flow itself
    data = vp.VideoDataset("demo/datasets/DEMO_train.zarr", transform=augment, turn_flow=False)
    loader = vp.VideoLoader(data, batch_size=8, shuffle=True, num_workers=2)
    print(f"{sum(len(batch['flow']) for batch in loader)} augmented frames")
