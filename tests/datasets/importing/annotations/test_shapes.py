"""Shapes and bitmaps of labelling tools cover exactly the pixels that their geometry says."""

from itertools import product
from pathlib import Path
from xml.etree import ElementTree

import numpy as np
import pytest
from pycocotools import mask as coco_mask

from vsodpipe.datasets.importing.annotations import cvat, export_shapes, label_studio, polygons, rle
from vsodpipe.datasets.importing.annotations.label_review import LabelReview
from vsodpipe.datasets.importing.annotations.labelled_frame import LabelledFrame, ObjectName
from vsodpipe.io import images

H, W = 150, 200
CAT, DOG = ObjectName("cat"), ObjectName("dog")


def render(frame):
    """Return the pixels (y, x) of each object."""
    regions, _ = frame.render_regions()
    width = frame.size[1]
    return {name: {divmod(n, width) for n in region.tolist()} for name, region in regions.items()}


def check_ellipse(frame, centre, axes, degrees):
    ((name, region),) = frame.render_regions()[0].items()
    y, x = np.indices((H, W)).reshape(2, -1) + 0.5
    points = (x + 1j * y - complex(*centre)) / 1j ** (degrees / 90)
    radii = np.hypot(points.real / axes[0], points.imag / axes[1])
    assert name == CAT and radii[region].max() < 1.007 and np.delete(radii, region).min() > 0.993


def test_the_vertices_of_an_ellipse_are_evenly_spaced_all_around():
    vertices = export_shapes.ellipse_to_polygon((7, 11), (5, 2), 30) @ [1, 1j]
    upright = (vertices - (7 + 11j)) / 1j ** (1 / 3)
    circle = upright.real / 5 + 1j * upright.imag / 2
    np.testing.assert_allclose(circle, 1j ** (4 * np.arange(len(circle)) / len(circle)), atol=1e-9)


@pytest.mark.parametrize("rotation", [{}, {"rotation": 25}])
def test_ellipses_of_cvat_and_label_studio(rotation):
    export = ElementTree.XML(f'<a><image name="0.png" height="{H}" width="{W}"/></a>')
    values = dict(label="cat", cx=104, cy=72, rx=90, ry=45, **rotation)
    ElementTree.SubElement(export[0], "ellipse", {key: str(values[key]) for key in values})
    percentages = dict(ellipselabels=["cat"], x=52, y=48, radiusX=45, radiusY=30, **rotation)
    tasks = [make_task("0.png", [make_region("ellipselabels", percentages)])]
    for frames in cvat.read_cvat(export, ["cat"]), label_studio.read_label_studio(tasks, ["cat"]):
        check_ellipse(dict(frames)["0"], (104, 72), (90, 45), rotation.get("rotation", 0))


def test_a_box_covers_the_pixels_whose_centres_it_holds_wherever_it_lies():
    edges = [(-3, -1), (-2, 1), (0.3, 2.7), (1.7, 2.3), (2, 3), (2.7, 9), (7, 9)]
    for (left, right), (top, bottom) in product(edges, edges):
        corners = [(left, top), (right, top), (right, top), (right, bottom), (left, bottom)]
        mask = polygons.rasterise_polygons([np.array(corners, float)], 4, 6)
        y, x = np.indices(mask.shape) + 0.5
        is_inside = (left < x) & (x < right) & (top < y) & (y < bottom)
        assert np.array_equal(mask, is_inside)


def test_the_parts_of_an_object_are_joined_and_lines_have_no_area():
    square = np.array([(0, 0), (2, 0), (2, 1), (0, 1)], float)
    line = np.array([(0, 0), (5, 1)], float)
    mask = polygons.rasterise_polygons([line, square, square + (1, 0), square[:0]], 1, 5)
    assert mask.tolist() == [[1, 1, 1, 0, 0]]
    assert polygons.rasterise_polygons([line], 1, 5).tolist() == [[0] * 5]


@pytest.mark.parametrize("far", [polygons.MAX_PERIMETER, np.nan])
def test_a_huge_polygon_is_refused(far):
    with pytest.raises(ValueError, match="far larger than the image"):
        polygons.rasterise_polygons([np.array([(0, 0), (far, 0), (0, 1)], float)], 4, 6)


def test_a_contour_includes_its_outline_and_a_polygon_does_not():
    corners = np.array([(1, 2), (5, 2), (5, 4), (1, 4)], float)
    frame = LabelledFrame(6, 8, ["cat", "dog"])
    frame.add_contour(CAT, corners)
    frame.add_polygons(DOG, corners)
    assert render(frame) == {
        CAT: set(product((2, 3, 4), range(1, 6))),
        DOG: set(product((2, 3), range(1, 5))),
    }


def test_a_bitmap_is_cropped_on_every_side():
    bitmap = np.random.default_rng(0).random((3, 5)) < 0.7
    for top, left in product(range(-3, 5), range(-5, 8)):
        frame = LabelledFrame(4, 7, ["cat"])
        frame.add_patch(CAT, lambda: bitmap, bitmap.shape, left, top)
        moved = {(y + top, x + left) for y, x in np.argwhere(bitmap)}
        assert render(frame) == {CAT: moved & set(np.ndindex(4, 7))}


@pytest.mark.parametrize(
    ("classes", "expected", "void", "has_holes"),
    [
        ([], {"cat": [0, 3, 5], "dog": [6]}, [2], True),
        (["cat"], {"cat": [0, 3, 5]}, [2, 6], True),
        (["background"], {"Background": [1]}, [2, 5, 6], False),
        (["__ignore__"], {"__ignore__": [2, 5, 6]}, [], True),
    ],
)
def test_holes_and_void_erase_only_earlier_shapes(classes, expected, void, has_holes):
    frame = LabelledFrame(1, 8, LabelReview(classes))
    shapes = [("cat", [0, 1, 2, 3]), ("Background", [1]), ("__ignore__", [2, 5, 6])]
    for label, columns in [*shapes, ("cat", [5]), ("dog", [6])]:
        frame.add_mask(ObjectName(label), np.isin([range(8)], columns).copy, (1, 8))
    regions, is_void = frame.render_regions()
    assert {name.label: region.tolist() for name, region in regions.items()} == expected
    assert (np.flatnonzero(is_void).tolist(), frame.has_holes) == (void, has_holes)


def test_cvat_orders_tracks_by_frame_and_shapes_by_depth():
    shape = '<mask left="3" top="1" width="3" height="2" rle="{}" {}/>'.format
    export = f"""<a>
        <meta><project><tasks><task>
          <original_size><height>4</height><width>7</width></original_size>
        </task></tasks></project></meta>
        <track label="background">{shape("2,1,3", 'frame="10" z_order="1"')}</track>
        <track label="cat">{shape("1,3,2", 'frame="10"')}<box frame="4"/></track>
        <track label="cat">{shape("5,1", 'frame="2"')}</track>
        <image name="a.png" height="4" width="7">{shape("0,1,5", 'label="dog" group_id="6"')}
        </image>
    </a>"""
    frames = cvat.read_cvat(ElementTree.XML(export), LabelReview())
    assert [(name, render(frame)) for name, frame in frames] == [
        ("a", {("dog", "6"): {(1, 3)}}),
        (2, {("cat", "track 2"): {(2, 5)}}),
        (10, {("cat", "track 1"): {(1, 4), (2, 3)}}),
    ]


def make_region(kind, value, width=W):
    return dict(type=kind, value=value, original_height=H, original_width=width)


def make_task(image, *results):
    return {"data": {"image": image}, "annotations": [{"result": result} for result in results]}


def test_label_studio_takes_the_last_annotation_and_sizes_an_empty_frame_like_its_video():
    box = {"points": [[90, 96], [91, 96], [91, 98], [90, 98]]}
    wide, narrow = make_region("polygon", box), make_region("polygon", box, width=100)
    tasks = [
        make_task("cat/0.png", [], [], [wide, make_region("choices", {})]),
        make_task("dog/0.png", [narrow | {"to_name": "left"}]),
        make_task("cat/1.png", [wide], [wide], []),
        make_task("dog/1.png", []),
        make_task("eel/1.png", []),
    ]
    tasks[0]["data"]["preview"] = "small/0.png"
    tasks[1]["data"]["left"] = "dog/5.png"
    frames = label_studio.read_label_studio(tasks, LabelReview())
    assert {name: (frame.size, *render(frame).values()) for name, frame in frames} == {
        "cat/0": ((H, W), set(product((144, 145, 146), (180, 181)))),
        "dog/5": ((H, 100), set(product((144, 145, 146), (90,)))),
        "cat/1": ((H, W),),
        "dog/1": ((H, 100),),
    }


@pytest.mark.parametrize(
    ("layers", "selected", "expected"),
    [
        ("my-pen-cat my-pen-sheep-dog", ["Cat"], "cat sheep-dog"),
        ("my-pen-cat my-pen-dog", [], "pen-cat pen-dog"),
        ("pen-big-cat pen-old-cat", ["cat"], "big-cat old-cat"),
        ("pen-big pen-big-cat", ["cat"], "big big-cat"),
    ],
)
def test_the_class_in_the_name_of_a_mask(layers, selected, expected):
    files = [Path(f"task-1-annotation-2-by-3-{layer}-0.png") for layer in layers.split()]
    classes = label_studio.parse_label_studio_classes(files, LabelReview(selected))
    assert list(classes.values()) == expected.split()


def test_a_brush_has_runs_and_literal_values_of_which_alpha_counts():
    header = f"{12:032b} 00001 0000 0001 0010 0011"  # 12 values of 2 bits; lengths of 1 to 4 bits
    chunks = ["1 01 10 11", "0 10 100 00 00 10 00 01", "1 11 0010 10", "0 00 0 00"]
    bits = "".join([header, *chunks]).replace(" ", "")  # 3 3 3 0, 0 2 0 1, 2 2 2 0
    code = np.packbits(list(map(int, bits))).tolist()
    assert rle.decode_brush_rle(code, 1, 3).tolist() == [[False, True, False]]


@pytest.mark.parametrize("counts", ["", "12", "1210", "1212", "121o", "12\0", "1O", "oooooo?"])
def test_compressed_runs_have_to_fill_their_frame(counts):
    with pytest.raises(ValueError, match="do not fill 7x1|cut off"):
        rle.decode_coco_rle(counts, 1, 7)


@pytest.mark.parametrize("share", [0, 0.0002, 0.03, 0.5, 1])
def test_compressed_runs_are_read_as_pycocotools_writes_them(share):
    mask = np.random.default_rng(0).random((200, 300)) < share
    counts = coco_mask.encode(np.asfortranarray(mask, np.uint8))["counts"].decode()
    assert np.array_equal(rle.decode_coco_rle(counts, 200, 300), mask)


def test_compressed_runs_and_faint_bitmaps():
    assert rle.decode_coco_rle("1211", 1, 7).tolist() == [[0, 1, 1, 0, 1, 1, 1]]
    png = images.encode_png(np.uint8([[0, 1, 255]]))
    assert rle.read_png_size(png) == (1, 3) and rle.decode_png(png).tolist() == [[0, 1, 1]]
