"""SEA-RAFT and the other estimators of the library ptlflow, as a flow engine.

    pip install ptlflow
    vsodpipe flow DAVIS_train --engine examples/ptlflow_engine.py

ptlflow installs another build of OpenCV (opencv-python) over that of vsodpipe, so use a separate
virtual environment. The weights are downloaded on first use.
"""

import numpy as np
import ptlflow
import torch
from ptlflow.utils.io_adapter import IOAdapter

MODEL, WEIGHTS = "sea_raft_s", "things"  # ptlflow.get_model_names() lists the models

device = "cuda" if torch.cuda.is_available() else "cpu"
model = ptlflow.get_model(MODEL, ckpt_path=WEIGHTS).eval().to(device)


def flow(frame: np.ndarray, following: np.ndarray) -> np.ndarray:
    """Return (u, v) in pixels, (H, W, 2), for two frames uint8 RGB (H, W, 3)."""
    adapter = IOAdapter(model.output_stride, frame.shape[:2], cuda=device == "cuda")
    images = [np.ascontiguousarray(image[..., ::-1]) for image in (frame, following)]  # BGR
    with torch.inference_mode():
        outputs = adapter.unscale(model(adapter.prepare_inputs(images)))
    return outputs["flows"][0, 0].permute(1, 2, 0).cpu().numpy()
