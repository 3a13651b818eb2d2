"""The path that each file gets in the layout of published code."""

from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from helpers.moving_discs import KeptLines, save_image
from vsodpipe.curate import export

MASK = np.pad(np.full((2, 3), 255, np.uint8), 3)


def write_dataset(folder, names):
    for number, name in enumerate(names):
        save_image(folder / "RGB" / name, np.dstack([MASK] * 3))
        save_image(folder / "FLOW" / name, np.dstack([MASK] * 3))
        save_image(folder / "GT" / f"{Path(name).stem}.png", np.roll(MASK, number, axis=1))


@pytest.mark.parametrize(
    ("layout", "video", "names", "path", "stems"),
    [
        (
            "tmo",
            "DAVIS_test/dog",
            "f1.png f6.png",
            "DAVIS/JPEGImages/480p/dog/{}.jpg",
            "00001 00006",
        ),
        ("tmo", "YouTube-Objects_test/cow_1_2", "f1.jpg", "YTOBJ/JPEGImages/cow/1-2/{}.jpg", "f1"),
        ("a2s", "MCL_test/a", "f.1.JPEG f.6.JPEG", "vsod/MCL_test/JPEGImages/a/{}.jpg", "f-1 f-6"),
        ("ianet", "MCL_test/a b", "9.png 10.png", "dataset/test/MCL/a-b/img/{}.png", "00009 00010"),
        ("ianet", "my set/a", "1.png", "dataset/test/my-set/a/img/{}.png", "1"),
        (
            "dpa",
            "my_train/a_b",
            "7.jpg 8.jpg 9.jpg 100000.jpg",
            "my_train/RGB/a-b_{}.jpg",
            "000007 000008 000009 100000",
        ),
        ("smcf", "my_train/a", "1.jpg 6.jpg", "TrainSet_RGB/Imgs/a_{}.jpg", "00001 00006"),
    ],
)
def test_the_path_of_each_frame_and_the_pixels_of_its_mask(
    tmp_path, layout, video, names, path, stems
):
    root, out, dataset = tmp_path / "data", tmp_path / "out", video.partition("/")[0]
    write_dataset(root / video, names.split())
    summary = export.run([dataset], layout, out, root, KeptLines())
    for number, (name, stem) in enumerate(zip(names.split(), stems.split(), strict=True)):
        frame = out / path.format(stem)
        assert frame.samefile(root / video / "RGB" / name)
        masks = [f for f in out.rglob(f"{frame.stem}.png") if f.parent.name not in ("img", "flow")]
        assert len(masks) == 1 + (layout == "smcf")
        for mask in masks:
            with Image.open(mask) as image:
                assert np.array_equal(
                    image.convert("RGB"), np.dstack([np.roll(MASK, number, 1)] * 3)
                )
                assert np.max(image) == (1 if dataset == "DAVIS_test" else 255)
    assert (summary.sets[dataset].videos, summary.sets[dataset].frames) == (1, len(stems.split()))
    assert any("another extension" in note for note in summary.notes) == (dataset == "DAVIS_test")
    files = [file for file in out.rglob("*") if file.suffix in (".jpg", ".png", ".txt")]
    assert summary.linked + summary.converted + summary.lists == len(files)
