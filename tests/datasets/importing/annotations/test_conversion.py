"""Each YOLO file, array, mask video and class image becomes the mask of the right frame."""

from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from helpers.label_files import write_json
from helpers.moving_discs import save_image
from vsodpipe.datasets.discovery.found import FoundVideo
from vsodpipe.datasets.discovery.video_names import VideoNames
from vsodpipe.datasets.file_model import FrameFiles
from vsodpipe.datasets.importing import mask_objects
from vsodpipe.datasets.importing.annotations import annotation_masks, array_masks, yolo, yolo_masks
from vsodpipe.datasets.importing.annotations.label_review import LabelReview
from vsodpipe.datasets.importing.annotations.label_targets import LabelTargets
from vsodpipe.datasets.importing.annotations.named_mask import NamedMask
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK
from vsodpipe.errors import DataError
from vsodpipe.io.files import write_bytes

SOURCE = Path("run")
LEFT = "0 0 0 .25 0 .25 1 0 1.0"
RIGHT = "1 .5 0 1 0 1 1 .5 1.0"
BOX = "0 .5 .5 .2 .2"


@pytest.fixture(autouse=True)
def targets(tmp_path, monkeypatch):
    """The images a7 and a8 of `cat`, the video file `dog2`, and beside them the unused `eel`."""
    monkeypatch.chdir(tmp_path)
    write_texts({"dog2.mp4": "", "eel.mp4": ""}, tmp_path / "in")
    frames = tuple(FrameFiles(name, tmp_path / f"in/cat/{name}.png") for name in ("a7", "a8"))
    cat = FoundVideo(str(tmp_path / "in/cat"), "cat", frames=frames)
    monkeypatch.setattr(LabelTargets, "read_size", lambda _, video: (1, 4 if video is cat else 8))
    videos = [cat, FoundVideo(str(tmp_path / "in/dog2.mp4"), "dog2")]
    return LabelTargets(videos, VideoNames.from_videos(videos))


def write_texts(texts, folder=SOURCE):
    for name, text in texts.items():
        write_bytes(folder / name, text.encode())
    return [folder / name for name in texts]


def write_array(name, values):
    (file,) = write_texts({name: ""})
    if isinstance(values, dict):
        np.savez(file, **values)
    else:
        np.save(file, values)
    return file


def write_stack(name, *frames):
    (file,) = write_texts({name: ""})
    first, *others = (Image.fromarray(np.uint8([frame])) for frame in frames)
    first.save(file, save_all=True, append_images=others)
    return file


def spell_ids(masks):
    """Return the object IDs of each mask as digits."""
    return {mask.name: "".join(map(str, mask.object_ids[0])) for mask in masks}


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("3 .1 .2 .3 1", (3, 4, 0)),
        ("3 .1 .2 .3 .4 7", (3, 5, 7)),
        ("2.0 -.09 1.09 .3 .4 .5", (2, 5, 0)),
        ("3 .1 .2 .3 7", None),
        ("3 -.11 .2 .3 .4", None),
        ("3 1.11 .2 .3 .4 7", None),
        ("3 .1 .2 .3 1.11 7", None),
        ("3 .1 .2 .3", None),
        ("0.5 .1 .2 .3 .4", None),
    ],
)
def test_a_row_of_yolo_has_a_class_points_and_perhaps_a_track(text, expected):
    rows = yolo.read_rows(*write_texts({"0.txt": text}))
    assert (rows and (rows[0].class_number, len(rows[0].values), rows[0].last_integer)) == expected


def test_confidence_and_track_are_no_points():
    triangle = [[0.1, 0.2], [0.3, 0.4], [0.5, 0.6]]
    text = "\n".join(f"0 .1 .2 .3 .4 .5 .6 {end}" for end in ("", ".9", "1", "12", ".9 1"))
    rows = yolo.read_rows(*write_texts({"0.txt": text}))
    assert all(row.get_points(True).tolist() == triangle and row.is_polygon(True) for row in rows)
    assert rows[-1].get_points(False).tolist() == [*triangle, [0.9, 1]]


@pytest.mark.parametrize(
    ("endings", "expected"),
    [
        ([[""], ["", "2"]], True),
        ([["1"]], True),
        ([["1"], [".9 1"], [""]], True),
        ([[".9 1"], [".9 1"], [""]], None),
        ([["1"], [""]], False),
        ([["1"], ["1", "1"]], False),
        ([[""]], False),
    ],
)
def test_a_final_1_is_a_track_if_most_rows_have_it_and_no_frame_twice(endings, expected):
    texts = ["\n".join(f"{LEFT} {ending}" for ending in frame) for frame in endings]
    frames = [yolo.read_rows(*write_texts({"0.txt": text})) for text in texts]
    assert yolo.detect_tracks(frames) is expected


@pytest.mark.parametrize(
    ("texts", "expected", "unread"),
    [
        ([f"{LEFT} 5\n0{RIGHT[1:]} 3", f"{LEFT} 3"], {"0": "1022", "1": "2000"}, ""),
        ([f"{LEFT} .9 1"], {"0": "1000"}, ""),
        ([LEFT.replace("1.0", "1"), LEFT], {"0": "1000", "1": "1000"}, ""),
        (["", RIGHT, f"{BOX}\n{LEFT}", BOX], {"0": "0000", "1": "0011", "2": "2000"}, "23"),
        (["", ""], {"0": "0000", "1": "0000"}, ""),
        (["", BOX, "words"], {}, "12"),
    ],
)
def test_yolo_gives_each_track_an_id_and_empty_masks_only_beside_polygons(texts, expected, unread):
    files = write_texts({f"{n}.txt": text for n, text in enumerate(texts)})
    review = LabelReview()
    masks = yolo_masks.render_yolo({file: file.stem for file in files}, (1, 4), review)
    assert spell_ids(masks) == expected
    assert [file.stem for file in review.unread_files] == list(unread)


def test_keypoints_are_refused():
    file, _ = write_texts({"0.txt": f"{BOX} .1 .2 2.0", "data.yaml": "names: [a]\nkpt_shape: [1]"})
    with pytest.raises(DataError, match="keypoints"):
        list(yolo_masks.render_yolo({file: "0"}, (1, 4), LabelReview()))


@pytest.mark.parametrize(
    ("texts", "expected"),
    [
        ({"dog2_10.txt": LEFT, "eel_1.txt": RIGHT}, {"dog2/position-000009": "11000000"}),
        (
            {"dog2_0.txt": LEFT, "dog2_3.txt": ""},
            {"dog2/dog2_0": "11000000", "dog2/dog2_3": "0" * 8},
        ),
        ({"cat_7.txt": LEFT, "a8.txt": RIGHT}, {"cat/cat_7": "1000", "a8": "0011"}),
        (
            {"a/b/cat_7.txt": LEFT, "a/c/cat_7.txt": ""},
            {"a/b/cat/cat_7": "1000", "a/c/cat/cat_7": "0000"},
        ),
        ({"eel/a7.txt": LEFT, "cat/a7.txt": RIGHT}, {"cat/a7": "0011"}),
        ({"cat/todo.txt": "", "cat/v2.txt": "words", "cat/f7.txt": ""}, {"cat/f7": "0000"}),
        ({"cat/first.txt": LEFT}, {"cat/first": "1000"}),
    ],
)
def test_yolo_files_find_their_video_and_frame(targets, texts, expected):
    masks = yolo_masks.read_yolo(targets, write_texts(texts), SOURCE, LabelReview())
    assert spell_ids(masks) == expected


@pytest.mark.parametrize(
    "names", [{"classes.txt": "ant \nbee"}, {"dataset.yaml": "names: {1: bee, 0: ant}"}]
)
def test_a_class_of_yolo_may_occur_only_in_another_video(targets, names):
    write_texts(names)
    files = write_texts({"cat/a7.txt": LEFT, "eel/1.txt": f"{RIGHT}\n1{LEFT}"})
    review = LabelReview(["bee"])
    assert spell_ids(yolo_masks.read_yolo(targets, files, SOURCE, review)) == {"cat/a7": "0000"}
    assert review.seen_classes == {"ant", "bee", "10"}


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ([False, True], np.uint8([0, 255])),
        ([0, 1], np.uint8([0, 1])),
        ([0.25, 1.0], np.uint8([64, 255])),
        ([1.0, 2.0], np.uint8([1, 2])),
        ([3, 255], np.uint8([3, 255])),
        ([3, 256], np.uint16([3, 256])),
    ],
)
def test_fractions_are_scaled_and_ids_are_kept(values, expected):
    frames = np.tile(values, (4, 3, 1))
    for array in frames, frames[:, None], frames[..., None]:
        levels = array_masks.array_to_levels(SOURCE, array)
        np.testing.assert_array_equal(levels, np.tile(expected, (4, 3, 1)), strict=True)
    assert array_masks.array_to_levels(SOURCE, frames[:0]).shape == (0, 3, 2)


@pytest.mark.parametrize(
    ("layers", "pixels", "ids"),
    [
        ([[0, 2, 1]], [0, 2, 1], None),
        ([[0, 1, 1]], [0, 255, 255], [0, 1, 1]),
        ([[128, 129, 255]], [0, 255, 255], [0, 1, 1]),
        ([[0, 0, 1], [0, 128, 9]], [0, 255, 255], [0, 2, 1]),
        (np.zeros((0, 3)), [0, 0, 0], [0, 0, 0]),
    ],
)
def test_each_layer_is_an_object_unless_it_has_ids(layers, pixels, ids):
    review = LabelReview()
    mask = array_masks.merge_object_layers(SOURCE, "7", np.uint8(layers)[:, None], review)
    assert (mask.origin, mask.name, mask.pixels.tolist()) == (SOURCE, "7", [pixels])
    assert np.array_equal(mask.object_ids, ids and [ids])
    assert bool(review.overlapping_files) == (len(layers) == 2)


@pytest.mark.parametrize(
    ("files", "frames", "videos"),
    [
        ("cat/3", "cat/3", ""),
        ("a7", "a7", ""),
        ("m1 m2", "m1 m2", ""),
        ("m1", "", "m1"),
        ("3 all", "", "3 all"),
        ("dog2 dog3", "", "dog2 dog3"),
        ("eel cat", "", "cat"),
    ],
)
def test_the_name_of_an_array_tells_objects_from_frames(targets, files, frames, videos):
    layers = np.eye(2, 3, dtype=bool)[:, None]
    paths = [write_array(f"{name}.npy", layers) for name in files.split()]
    expected = {name: [255, 255, 0] for name in frames.split()}
    for name in videos.split():
        expected |= {f"{name}/position-000000": [255, 0, 0], f"{name}/position-000001": [0, 255, 0]}
    masks = array_masks.read_array_masks(targets, paths, SOURCE, LabelReview())
    assert {mask.name: mask.pixels[0].tolist() for mask in masks} == expected


def test_keys_name_only_several_arrays_and_other_classes_are_empty(targets):
    task = "task-1-annotation-2-by-3-pen-"
    files = [
        write_array("cat/7.npz", {"mask": [[3]]}),
        write_array("x/8.npz", {"cat": [[[4]]], "a8": [[5]]}),
        write_array(f"{task}ant.npy", [[6]]),
        write_array(f"{task}bee.npy", [[7]]),
    ]
    masks = array_masks.read_array_masks(targets, files, SOURCE, LabelReview(["bee"]))
    assert [(mask.name, mask.pixels.item()) for mask in masks] == [
        *[("cat/7", 3), ("cat/position-000000", 4), ("x/a8", 5)],
        *[(f"{task}ant", 0), (f"{task}bee", 7)],
    ]


def test_a_mask_video_is_noisy_and_keeps_only_strong_colours(targets):
    frames = [[(10, 20, 26), (0, 0, 0)], [(10, 20, 27), (0, 0, 0)]]
    other = write_stack("eel.tif", *frames)
    files = [Path("a.txt"), other, write_stack("cat.tif", *frames), write_stack("x/7.gif", [9, 0])]
    masks = array_masks.read_mask_videos(targets, files, SOURCE, LabelReview())
    assert [(mask.name, mask.pixels[0, 0].tolist(), mask.is_noisy) for mask in masks] == [
        ("cat/position-000000", 20, True),
        ("cat/position-000001", [10, 20, 27], True),
        ("x/7", 9, True),
    ]
    assert len(list(array_masks.read_mask_videos(targets, [other], other, LabelReview()))) == 2


def write_labelme(name, *columns):
    shapes = [dict(label="ant", shape_type="polygon", points=[[x, 0]] * 3) for x in columns]
    write_json(SOURCE / name, dict(shapes=shapes, imageHeight=1, imageWidth=4))
    return SOURCE / name


def test_the_labels_of_single_frames_may_have_any_format():
    files = [
        *write_texts({"a.txt": LEFT}),
        write_labelme("b.json", 1),
        write_array("c.npy", [[False, False, True, False]]),
        write_stack("d.gif", [0, 0, 0, 255]),
    ]
    (unknown,) = write_texts({"e.json": "{}"})
    review = LabelReview()
    masks = list(annotation_masks.read_frame_labels([*files, unknown], (1, 4), review))
    assert [(m.origin, m.is_noisy) for m in masks] == [(f, f.suffix == ".gif") for f in files]
    assert np.array_equal([mask.pixels[0] for mask in masks], 255 * np.eye(4))
    assert list(review.unread_files) == [unknown] and review.unread_files[unknown]


def test_masks_of_one_frame_are_merged_and_only_noise_is_lossy():
    noise = np.random.default_rng(0).integers(0, 256, (5, 6, 3), np.uint8)
    masks = [
        NamedMask(SOURCE, "cat/7", np.uint8([[255, 255, 0, 0]]), np.uint16([[300, 300, 0, 0]])),
        NamedMask(SOURCE, "cat/7", np.uint8([[0, 255, 255, 0]]), np.uint16([[0, 1, 1, 0]])),
        NamedMask(SOURCE, "cat/8", noise, is_noisy=True),
    ]
    merged, noisy = annotation_masks.write_masks(Path("out"), masks)
    assert (merged.name, noisy.name) == ("7.tif", "8.webp")
    with Image.open(merged) as image:
        assert np.array(image).tolist() == [[255, 255, 255, 0]]
    assert mask_objects.read_ids_and_void(WHITE_ON_BLACK, (merged,))[0].tolist() == [[300, 1, 1, 0]]
    assert np.array_equal(Image.open(noisy), noise)


def convert(targets, files, *classes, is_beside=False):
    review = LabelReview(classes)
    return annotation_masks.convert_annotations(
        SOURCE, files, Path("out"), targets, review, is_beside=is_beside
    )


def test_which_labels_are_read_among_other_files(targets):
    image = Path(save_image(SOURCE / "a7.png", np.zeros((1, 4), np.uint8)))
    array = write_array("a7.npy", [[1]])
    text, unknown, damaged = write_texts({"a7.txt": LEFT, "x.json": "{}", "a8.tif": "no image"})
    empty, other = write_labelme("a8.json"), write_labelme("eel/a7.json", 1)
    drawn = write_labelme("cat/a7.json", 1)
    for files, is_beside, expected in [
        ([text, array], False, [array]),
        ([text, array, image], False, []),
        ([text, damaged], False, []),
        ([text, array, image], True, [text]),
        ([empty], False, [empty]),
        ([empty, image], False, []),
        ([empty, unknown], False, []),
        ([empty, unknown], True, [empty]),
        ([image, other, drawn, empty], False, [drawn, empty]),
    ]:
        assert [*convert(targets, files, is_beside=is_beside).values()] == expected, files


def test_the_selected_colours_of_voc_become_objects(targets):
    image = SOURCE / "cat/a7.png"
    save_image(image, np.uint8([[(1, 2, 3), (1, 2, 9), (0, 0, 0), (7, 2, 3)]])[..., ::-1])
    labels = write_texts({"labelmap.txt": "# label:colour\nant:7,2,3\n\nbee:1,2,9::\ncow:1,2,3::"})
    (mask,) = convert(targets, [image, *labels], "cow", "ant")
    assert mask == Path("out/cat/a7.tif")
    with Image.open(mask) as converted:
        assert np.array(converted).tolist() == [[255, 0, 0, 255]]
    assert mask_objects.read_ids_and_void(WHITE_ON_BLACK, (mask,))[0].tolist() == [[2, 0, 0, 1]]
