"""Two objects in a small frame, as labelling tools export them."""

import hashlib
import json
from pathlib import Path
from typing import Any

import numpy as np

from helpers.moving_discs import render_discs, save_image
from vsodpipe.io.files import write_bytes

H, W = 40, 64
FIRST = np.zeros((H, W), bool)
FIRST[10:20, 8:16] = True
SECOND = np.zeros((H, W), bool)
SECOND[15:22, 40:53] = True
IDS = FIRST + 2 * SECOND
POLYGONS = [[8, 10, 16, 10, 16, 20, 8, 20], [40, 15, 53, 15, 53, 22, 40, 22]]


def write_mask(path: str, mask: np.ndarray) -> None:
    save_image(Path(path), mask.astype(np.uint8) * 255)


def write_json(path: str, content: Any) -> None:
    write_bytes(Path(path), json.dumps(content).encode())


def format_yolo(kind: int) -> str:
    return " ".join(map(str, [kind, *(np.reshape(POLYGONS[kind], (-1, 2)) / (W, H)).ravel()]))


def write_roboflow(form: str) -> None:
    cocos: dict[str, Any] = {}
    for kind, clip in enumerate(("cat", "horse")):
        for n, (frame, _) in enumerate(render_discs(kind, 4, (H, W))):
            split = ("train", "valid", "train", "test")[n]
            name = f"{clip}_mp4-{n:04d}_jpg.rf.{hashlib.md5(f'{clip}{n}'.encode()).hexdigest()}"
            folder = Path("export", split, "images" if form == "yolo" else "")
            save_image(folder / f"{name}.jpg", frame)
            if form == "yolo":
                write_bytes(Path(f"export/{split}/labels/{name}.txt"), format_yolo(kind).encode())
            elif form == "png":
                write_mask(f"{folder}/{name}_mask.png", IDS == kind + 1)
            categories = [{"id": 1, "name": "animal"}]
            coco = cocos.setdefault(split, dict(images=[], annotations=[], categories=categories))
            coco["images"].append(dict(id=name, file_name=f"{name}.jpg", height=H, width=W))
            shape = {"image_id": name, "category_id": 1, "segmentation": [POLYGONS[kind]]}
            coco["annotations"].append(shape)
    for split, coco in cocos.items() if form == "coco" else ():
        write_json(f"export/{split}/_annotations.coco.json", coco)
