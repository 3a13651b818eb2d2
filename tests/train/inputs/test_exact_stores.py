"""Recipes that resize in their own way stream from exact stores, with the batches of the files."""

import json
from dataclasses import replace
from itertools import count
from pathlib import Path
from unittest.mock import Mock

import cv2
import pytest
import simplejpeg
import torch

from helpers import small_job
from helpers.slow import slow_except
from vsodpipe.pack.for_stage import make_settings_exact
from vsodpipe.resolve.dataset import list_datasets
from vsodpipe.store.reader import Store
from vsodpipe.store.settings import PackSettings
from vsodpipe.stream.loader import loader
from vsodpipe.train import epoch_loop, stage_data

STORE = "datasets/TINY_train.exact.zarr"
SOFT = "data.masks=soft"


def blur_mask(file):
    cv2.imwrite(str(file), cv2.GaussianBlur(cv2.imread(str(file), 0), (3, 3), 0))


@pytest.fixture
def train(vsodpipe, with_flow, monkeypatch):
    """Train; return the messages, and the batches that the network has seen."""
    blur_mask(with_flow / "TINY_train/cube/GT/10.png")
    train_step = epoch_loop.train_step
    numbers = count()

    def run(*settings, manifest="TINY_train", network="plainnet"):
        batches = []

        def record_step(job, state, batch, position):
            batches.append({k: v.clone() for k, v in batch.items() if torch.is_tensor(v)})
            return train_step(job, state, batch, position)

        monkeypatch.setattr(epoch_loop, "train_step", record_step)
        words = [word for setting in ("epochs=1", *settings) for word in ("--set", setting)]
        words += ["--stage", "debug", "--run", f"run{next(numbers)}"]
        code, _, err = vsodpipe("train", network, "--manifest", manifest, *words)
        assert code == 0 and batches, err
        return err, batches

    return run


def check_batches_of_files(train, *settings, **arguments):
    err, batches = train(*settings, **arguments)
    assert "streams from" in err and "binary masks" not in err
    _, expected = train(*settings, "data.source=files", **arguments)
    torch.testing.assert_close(batches, expected, rtol=0, atol=0)


SETTINGS = {
    "soft": [SOFT, "steps_per_epoch=0"],
    "bicubic": ["data.resize=bicubic", "augment.flip=0.5"],
    "augmented": [SOFT, "augment.crop=4", "augment.rotate=15", "augment.flip=0.5"],
    "held out": [SOFT, "validate.split=train", "augment.flip=0.5"],
}


@pytest.mark.parametrize("name", slow_except(["soft"], SETTINGS))
def test_jpeg_files_are_copied(train, name):
    check_batches_of_files(train, *SETTINGS[name])
    assert Store(STORE).is_exact and Store(STORE).metadata["compression"] == "jpeg"
    stores = json.loads(Path("run0/run.json").read_text())["stores"]
    assert stores == {"TINY_train": "original size"}


@pytest.mark.parametrize("file", ["ball/RGB/00000.jpg", "cube/RGB/11.jpg"])
def test_any_frame_that_cannot_be_copied_turns_the_store_lossless(source, with_flow, file):
    (dataset,) = list_datasets(source, ["TINY_train"])
    assert make_settings_exact(PackSettings((8, 12)), dataset).compression == "jpeg"
    path = with_flow / "TINY_train" / file
    path.write_bytes(cv2.imencode(".png", cv2.imread(str(path)))[1].tobytes())
    settings = make_settings_exact(PackSettings((8, 12)), dataset)
    assert (settings.compression, settings.size) == ("lossless", None)


@pytest.mark.slow
def test_png_frames_turn_the_store_lossless(train, vsodpipe):
    train(SOFT)
    for frame in Path("datasets/TINY_train/cube/RGB").glob("*.jpg"):
        cv2.imwrite(str(frame.with_suffix(".png")), cv2.imread(str(frame)) // 2)
        frame.unlink()
    assert vsodpipe("flow", "TINY_train")[0] == 0
    check_batches_of_files(train, SOFT)
    assert Store(STORE).metadata["compression"] == "lossless"


@pytest.mark.slow
@pytest.mark.parametrize("network", ["ianet", "smcf", "dpa_pretrain", "a2s", "cornet"])
def test_still_images_of_many_sizes_among_videos(train, vsodpipe, network):
    for number, name in enumerate("abcd"):
        for source, folder, suffix in (("RGB", "Image", "jpg"), ("GT", "Mask", "png")):
            image = cv2.imread(f"datasets/TINY_test/dice/{source}/{number:05d}.png")
            file = Path(f"download/DUTS-TR/DUTS-TR-{folder}/{name}.{suffix}")
            file.parent.mkdir(parents=True, exist_ok=True)
            cv2.imwrite(str(file), cv2.resize(image, (70, 50 + 9 * (number % 3))))
    assert vsodpipe("import", "duts", "download")[0] == 0
    assert vsodpipe("manifest", "TINY_train", "DUTS_train", "--name", "both")[0] == 0
    settings = ['data.datasets=["TINY_train","DUTS_train"]', "data.without_flow=zero", "batch=4"]
    check_batches_of_files(train, *settings, manifest="manifests/both.json", network=network)
    assert len(Store("datasets/DUTS_train.exact.zarr").groups) == 3


@pytest.mark.slow
def test_a_bucket_gives_the_batches_of_the_files(train, vsodpipe, s3_server):
    url = "s3://bucket/TINY_train.zarr"
    vsodpipe("pack", "TINY_train", "--size", "native", "--compression", "jpeg", "--out", url)
    _, batches = train(SOFT, "steps_per_epoch=0", manifest=url)
    _, expected = train(SOFT, "steps_per_epoch=0", "data.source=files")
    torch.testing.assert_close(batches, expected, rtol=0, atol=0)


@pytest.mark.slow
@pytest.mark.parametrize("compression, is_used", [("jpeg", True), ("small", False)])
def test_the_store_of_the_user_serves_if_it_is_exact(train, vsodpipe, compression, is_used):
    vsodpipe("pack", "TINY_train", "--size", "native", "--compression", compression)
    assert f"streams from {'datasets/TINY_train.zarr' if is_used else STORE}" in train(SOFT)[0]


@pytest.mark.slow
@pytest.mark.parametrize("dataset, has_lost", [("TINY_train", True), ("TINY_test", False)])
def test_an_earlier_store_is_refused_only_for_lost_masks(train, vsodpipe, dataset, has_lost):
    vsodpipe("pack", dataset, "--size", "native")
    file = Path(f"datasets/{dataset}.zarr/zarr.json")
    root = json.loads(file.read_text())
    del root["attributes"]["keeps_soft_masks"]
    file.write_text(json.dumps(root))
    settings = [SOFT, f'data.datasets=["{dataset}"]']
    options = [word for key in (*settings, "data.source=store") for word in ("--set", key)]
    code, _, err = vsodpipe(
        "train", "plainnet", "--manifest", dataset, "--stage", "debug", *options
    )
    assert (code, "only has binary masks" in err) == (2 * has_lost, has_lost)
    assert f"streams from datasets/{dataset}.exact.zarr" in train(*settings, manifest=dataset)[0]


def test_a_gpu_gets_each_frame_decoded_once_if_all_fit(train, source, monkeypatch):
    train(SOFT)
    changes = (SOFT, "augment.crop=4", "augment.flip=0.5", "data.references=2")
    job = small_job.job(source, Path("run"), *changes, "steps_per_epoch=0")
    data = stage_data.select_data(job.stages[0], source)
    store = Store(STORE)
    decode = Mock(wraps=simplejpeg.decode_jpeg)
    monkeypatch.setattr(simplejpeg, "decode_jpeg", decode)

    def load_epochs(free_bytes):
        monkeypatch.setattr(stage_data, "measure_free_memory", lambda: free_bytes)
        clips = stage_data.open_clips(replace(job, device="mps"), data, {"TINY_train": store})
        decode.reset_mock()
        batches = loader(clips, epoch=0, start=0, workers=0, epochs=2)
        return [{k: v for k, v in batch.items() if torch.is_tensor(v)} for batch in batches]

    image_count = 2 * int(store.offsets[-1])
    needed_bytes = image_count * 48 * 64 * 3 / stage_data.DECODED_MEMORY_SHARE
    expected = load_epochs(needed_bytes - 4)
    assert decode.call_count > 2 * image_count
    torch.testing.assert_close(load_epochs(needed_bytes), expected, rtol=0, atol=0)
    assert decode.call_count == image_count
