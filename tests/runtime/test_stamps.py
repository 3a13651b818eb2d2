"""No cache in memory returns what a file held before it was overwritten in place."""

import hashlib
import io
import os
import sys
from pathlib import Path

import cv2
import numpy as np
import pytest
from PIL import Image

from vsodpipe.arrays import get_array
from vsodpipe.datasets import array_files
from vsodpipe.io import images
from vsodpipe.manifest import mask_encodings
from vsodpipe.runtime import downloads, own_code
from vsodpipe.runtime.stamps import read_stamp


@pytest.fixture(autouse=True)
def own_folder(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)


def overwrite(file, data):
    """Do what `cp -p` does with a file of the same size and time."""
    file = Path(file)
    before = read_stamp(file)
    assert len(data) == before.size
    while read_stamp(file) == before:  # the clock of the file system has to tick
        file.write_bytes(data)
        os.utime(file, ns=(before.mtime_ns, before.mtime_ns))


def encode_tiff(values):
    buffer = io.BytesIO()
    Image.fromarray(values).save(buffer, "tiff")
    return buffer.getvalue()


def make_ramp(white):
    return np.linspace(0, white, 64).astype(np.uint16).reshape(8, 8)


def test_the_range_of_16_bit_frames_follows_another_frame():
    for name in ("0.tif", "1.tif"):
        Path(name).write_bytes(encode_tiff(make_ramp(1000)))
    before = images.read_image("0.tif")
    overwrite("1.tif", encode_tiff(make_ramp(4000)))
    assert images.read_image("0.tif").max() < before.max() / 2


@pytest.mark.parametrize("is_long", [False, True])
def test_the_range_of_a_depth_series_follows_another_file(monkeypatch, is_long):
    def read_white():
        file = Path("0.tif").absolute()
        return array_files.decode_array(get_array("depth"), file, file.read_bytes()).max()

    if is_long:
        monkeypatch.setattr(array_files, "MAX_COMPARED_FILES", 1)
        monkeypatch.setattr(array_files, "COMPARISON_SECONDS", -1)
    for name in ("0.tif", "1.tif"):
        Path(name).write_bytes(encode_tiff(make_ramp(1000).astype(np.float32)))
    assert read_white() == 255
    overwrite("1.tif", encode_tiff(make_ramp(5000).astype(np.float32)))
    assert read_white() == 51


def test_the_encoding_of_masks_follows_their_files(source):
    split = source.split("TINY_train").model_copy(update={"masks": None})
    before = mask_encodings.find_encoding(split, source.root)
    for file in mask_encodings.list_masks(split.videos, source.root):
        cv2.imwrite(file, (cv2.imread(file, cv2.IMREAD_GRAYSCALE) > 127).astype(np.uint8))
    assert mask_encodings.find_encoding(split, source.root) != before


def test_the_hash_of_weights_follows_their_file(monkeypatch):
    monkeypatch.setattr(downloads, "MIN_REMEMBERED_BYTES", 0)
    file = Path("weights.pth")
    file.write_bytes(b"old")
    downloads.compute_sha256(file)
    overwrite(file, b"new")
    assert downloads.compute_sha256(file) == hashlib.sha256(b"new").hexdigest()


def test_a_users_module_follows_its_file(monkeypatch):
    monkeypatch.setattr(sys, "path", [*sys.path])
    monkeypatch.setattr(sys, "dont_write_bytecode", True)  # Python's cache compares size and time
    file = Path("stamped.py").absolute()
    file.write_text("SPEED = 1")
    assert own_code.import_file(file).SPEED == 1
    overwrite(file, b"SPEED = 2")
    assert own_code.import_file(file).SPEED == 2
    own_code.forget_files([file.resolve()])
