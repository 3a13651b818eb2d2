"""Uploads to a server in this process, and the jobs of the step Prepare."""

import io
import json
import zipfile
from pathlib import Path

import numpy as np

import vsodpipe as vp
from helpers.videos import render_shot, write_file
from vsodpipe.io.images import encode_png
from vsodpipe.service.jobs import requests

SIZE = (48, 64)


def make_video(seed, frames=4):
    return write_file(
        Path(f"made/{seed}-{frames}.mp4"), render_shot(seed, frames, SIZE)
    ).read_bytes()


def make_zip(files):
    """Return an archive of `files`, name -> content."""
    content = io.BytesIO()
    with zipfile.ZipFile(content, "w") as archive:
        for name, data in files.items():
            archive.writestr(name, data)
    return content.getvalue()


def make_masks(prefix, numbers=range(4), left=8):
    """Return an archive of masks with a rectangle that begins at the column `left`."""
    mask = np.zeros(SIZE, np.uint8)
    mask[12:36, left : left + 16] = 255
    return make_zip({f"{prefix}{number:05d}.png": encode_png(mask) for number in numbers})


def make_export(*videos, left=8, frames=3):
    """Return a COCO file with the rectangle of `make_masks` in the first frames of `videos`."""
    names = [f"{video}/{number:05d}.jpg" for video in videos for number in range(frames)]
    corners = [left, 12, left + 16, 12, left + 16, 36, left, 36]
    export = {
        "categories": [{"id": 1, "name": "animal"}],
        "images": [
            {"id": n, "file_name": name, "height": SIZE[0], "width": SIZE[1]}
            for n, name in enumerate(names)
        ],
        "annotations": [
            {"id": n, "image_id": n, "category_id": 1, "segmentation": [corners]}
            for n in range(len(names))
        ],
    }
    return json.dumps(export).encode()


def send(client, name, content, **purpose):
    """Upload a file, by default to the dataset `toy`, and return the last answer."""
    purpose = purpose if "dataset" in purpose else {"sources": "toy", **purpose}
    answer = client.post("/api/uploads", json={"name": name, "bytes": len(content), **purpose})
    if answer.is_error:
        return answer
    url = f"/api/uploads/{answer.json()['id']}"
    return client.patch(url, content=content, headers={"upload-offset": "0"})


def run_job(kind, arguments, settings):
    """Do the work of a job in this process."""
    values = requests.validate_request(kind, arguments, settings).values
    names = values.pop("names", None) or [values.pop("name")]
    return getattr(vp.commands, kind)(*names, **values, quiet=True)


def prepare(client, settings):
    """Pack the dataset `toy` as the page does."""
    (sources,) = client.get("/api/sources").json()["sources"]
    first_packs = client.get("/api/sources/toy/pairing").json()["first_packs"]
    for arguments in (
        *first_packs,
        {**sources["pack_arguments"], "engine": "dis", "size": "native"},
    ):
        run_job("pack", arguments, settings)
