"""What is kept for each frame of a store stays in arrays, and equals the objects it stands for."""

import json
import pickle

import numpy as np
import pytest

from vsodpipe.arrays import FILE_KINDS
from vsodpipe.flows.output.raw import encode_names
from vsodpipe.manifest import schema
from vsodpipe.resolve import stores
from vsodpipe.store.reader import Store
from vsodpipe.store.stored_frames import StoredFrames
from vsodpipe.store.tables import FrameNames

NAMES = ["00001", 'a "b", ', "é{0}", ".x"]


def test_names_are_decoded_on_demand():
    names = FrameNames(encode_names(NAMES))
    names.check()
    assert list(names) == NAMES and list(names[1:3]) == NAMES[1:3] and names[-1] == ".x"
    assert list(names[:0]) == []


@pytest.mark.parametrize("name", ["", ".", "..", "a/b", "a\\b", "a\0b", "a\n", "\u202e", "a" * 256])
def test_a_name_that_no_file_can_have_is_refused(name):
    with pytest.raises(ValueError):
        FrameNames(encode_names(["fine", name])).check()


def test_stored_frames_equal_their_objects():
    present = {"img": np.ones(4, bool), "gt": np.array([True, False, False, True])}
    frames = StoredFrames('v"é', FrameNames(encode_names(NAMES)), present)
    first = schema.Frame(name="00001", img='v"é/img/00001.png', gt='v"é/gt/00001.png')
    objects = tuple(frames)
    assert objects[0] == first and objects[1].gt is None
    assert frames == objects == frames[:] and frames[-1] == objects[3] and frames != objects[1:]
    assert pickle.loads(pickle.dumps(frames)) == frames
    video = schema.Video(name="v", size=(1, 1), frames=objects)
    lazy = video.model_copy(update={"frames": frames})
    text = video.model_dump_json(exclude_none=True)
    assert lazy.model_dump_json(exclude_none=True) == text
    assert lazy.list_names() == video.list_names() == NAMES
    for kind in FILE_KINDS:
        assert lazy.list_present(kind).tolist() == video.list_present(kind).tolist()


def test_the_manifest_of_a_store_is_valid(packed):
    manifest = stores.describe_store(Store(str(packed))).manifest
    text = schema.dump(manifest)
    validated = schema.Manifest.model_validate(json.loads(text))
    assert validated.datasets == manifest.datasets and schema.dump(validated) == text


def test_stored_frames_differ_by_video_names_and_files():
    def make_frames(video="v", names=NAMES, **masks):
        present = {kind: np.bool_(flags) for kind, flags in {"img": [1] * 4, **masks}.items()}
        return StoredFrames(video, FrameNames(encode_names(names)), present)

    plain, empty, sparse = make_frames(), make_frames(gt=[0] * 4), make_frames(gt=[0, 1, 0, 0])
    assert plain == empty
    for other in (sparse, make_frames("w"), make_frames(names=NAMES[::-1]), 4):
        assert plain != other
    assert (empty.list_kinds(), sparse.list_kinds()) == (("img",), ("img", "gt"))
    assert sparse.select([3, 1]) == (sparse[3], sparse[1])
