"""The columns of the table of frames."""

MEASURES = {
    "motion": "mean length of the flow to the next frame, in percent of the diagonal",
    "camera_motion": "the same for the camera alone: a homography fitted to the flow",
    "object_motion": "what that homography leaves: the 99th percentile, where there is texture",
    "warp_error": "mean difference from the next frame, warped along the flow, in grey levels",
    "brightness": "mean grey level, 0 to 255",
    "sharpness": "standard deviation of the Laplacian, in grey levels",
    "mask_area": "share of the frame that its mask covers, 0 to 1",
    "mask_jump": "1 - IoU with the neighbouring mask, warped along the flow",
}
"""The columns that hold numbers, and their meanings."""
FLAGS = {
    "cut": "whether the frame begins a new shot",
    "duplicate": "whether an earlier video has this frame",
}
"""The columns that are true or false."""
TEXTS = ("dataset", "video", "frame", "duplicate_of")
"""The columns that hold names."""
COLUMNS = ("dataset", "video", "frame", "cut", *MEASURES, "duplicate", "duplicate_of")
"""All columns, in order."""
LOWEST_FIRST = ("brightness", "sharpness")
"""The measures whose low values are the ones that deserve a look."""
UNITS = {
    "motion": "% of diagonal",
    "camera_motion": "% of diagonal",
    "object_motion": "% of diagonal",
    "warp_error": "grey levels",
    "brightness": "grey levels",
    "sharpness": "grey levels",
    "mask_area": "of frame",
    "mask_jump": "1 - IoU",
}
"""The unit of each measure."""
DECIMALS = {
    "motion": 2,
    "camera_motion": 2,
    "object_motion": 2,
    "warp_error": 1,
    "brightness": 0,
    "sharpness": 1,
    "mask_area": 3,
    "mask_jump": 2,
}
"""The decimal places with which each measure is shown."""
EVIDENCE = ("change_from_first", "change_beside_camera")
"""Measures that only findings use: the largest local difference, in grey levels, from the first
frame, and from the next frame after the camera's motion. They show objects of a few pixels, which
the flow and `object_motion` miss."""
