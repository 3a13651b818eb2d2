"""Which frames each shard holds, and which of them an update copies from where."""

from types import SimpleNamespace

from vsodpipe.pack.writer.layout import Damage, ShardLayout, StoredState
from vsodpipe.pack.writer.shard_writer import plan_task
from vsodpipe.store.settings import PackSettings


def make_video(name, count, size=(4, 6), masks="old"):
    hashes = {"img": name, "gt": name + masks}
    return SimpleNamespace(
        name=name, count=count, size=size, pixel_ratio=1, hash_arrays=lambda _: hashes
    )


def make_layout(*videos):
    return ShardLayout(videos, PackSettings(None), {(4, 6): 4, (8, 2): 3})


def test_the_frames_of_each_size_fill_their_shards_in_order():
    layout = make_layout(make_video("a", 3), make_video("b", 3, (8, 2)), make_video("c", 7))
    assert layout.offsets == [0, 3, 6, 13]
    assert [(s.group.path, s.number, s.frames, *s.spans) for s in layout.shards] == [
        ("size_4x6", 0, 4, (0, 0, 3), (2, 0, 1)),
        ("size_4x6", 1, 4, (2, 1, 5)),
        ("size_4x6", 2, 2, (2, 5, 7)),
        ("size_8x2", 0, 3, (1, 0, 3)),
    ]


def test_an_update_reads_only_new_changed_and_damaged_arrays():
    old = make_layout(make_video("a", 2), make_video("b", 6))
    new = make_layout(make_video("b", 6), make_video("a", 2, masks="new"), make_video("c", 1))
    damage = Damage({old.shards[1].key: {"gt"}}, {"gt": {5}})
    stored = StoredState("s.zarr", "", old, {"": 2}, damage)
    assert [(c.shard.number, c.arrays) for c in stored.plan_changes(old)] == [(1, ("gt",))]
    source = SimpleNamespace(plan_readers=lambda _, *request: [request])
    tasks = [plan_task(source, new, stored, change) for change in stored.plan_changes(new)]
    assert [task.is_staged for task in tasks] == [True, True, False]
    assert [
        (segment.video, segment.readers, [(part.arrays, part.indices) for part in segment.stored])
        for task in tasks
        for segment in task.segments
    ] == [
        ("b", [(0, 4, ["gt"])], [(("img",), range(2, 6))]),
        ("b", [], [(("img", "gt"), range(6, 8))]),
        ("a", [(0, 2, ["gt"])], [(("img",), range(2))]),
        ("c", [(0, 1, ["img", "gt"])], []),
    ]
