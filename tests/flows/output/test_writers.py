"""The writers of flow folders, with entries out of order and across an interruption."""

import numpy as np
import pytest
import zarr

from vsodpipe.flows.colour import flow_to_picture
from vsodpipe.flows.output import raw
from vsodpipe.flows.output.writers import Entry, MotionLimiter, SpoolingWriter
from vsodpipe.flows.records.journal import Checkpoint, Journal
from vsodpipe.io import images

STEPS = np.random.default_rng(0).integers(-20, 20, (11, 3, 5, 2))
STEPS[1, 0, 0] = (-24, 32)  # the longest vector, of 40 steps
FLOWS = np.float32(STEPS / 64)
NAMES = [f"é{number}" for number in range(11)]


def write_with_interruptions(folder, create_writer):
    """Write all flows in three runs, of which the first saves two checkpoints."""
    for sections in ([(1, 0), (5, 3, 2, 4)], [(8, 6, 7)], [(10, 9)]):
        journal = Journal(folder)
        assert not journal.restore()
        writer = create_writer(journal)
        if journal.last.pairs:
            writer.load_state(journal.last.state)
        for numbers in sections:
            for number in numbers:
                longest = float(np.linalg.norm(FLOWS[number], axis=2).max())
                writer.put(Entry(number, NAMES[number], FLOWS[number], longest, "here"))
            journal.commit(Checkpoint(max(numbers) + 1, writer.save_state()))
    writer.finish(lambda task: task())
    assert writer.count() == 11
    journal.commit(Checkpoint(entries=11))
    assert not Journal(folder).restore()  # which deletes what the writer did not register


@pytest.mark.parametrize(("frames_that_fit", "shard"), [(0.3, 1), (3, 4)])
def test_vectors_are_a_sharded_zarr_array(tmp_path, monkeypatch, frames_that_fit, shard):
    monkeypatch.setattr(raw, "SHARD_BYTES", frames_that_fit * STEPS[0].size * 2)
    write_with_interruptions(
        tmp_path, lambda journal: raw.RawFlowWriter(tmp_path, "t -> t+2", "zero", journal)
    )
    assert [path.name for path in tmp_path.glob("[!.]*")] == ["flow.zarr"]
    names, array = raw.open_raw_flow(tmp_path)
    assert names == NAMES and raw.is_complete(tmp_path)
    np.testing.assert_array_equal(array[:], np.moveaxis(STEPS, 3, 1))
    np.testing.assert_array_equal(raw.read_entry(tmp_path, array, 6), np.moveaxis(STEPS[6], 2, 0))
    assert (array.chunks, array.shards) == ((1, 2, 3, 5), (shard, 2, 3, 5))
    assert array.metadata.dimension_names == ("frame", "component", "y", "x")
    blosc = array.compressors[0].to_dict()["configuration"]
    assert (blosc["cname"], blosc["shuffle"], blosc["typesize"]) == ("lz4", "shuffle", 2)
    assert dict(array.attrs) == {
        "scale_factor": 1 / 64,
        "add_offset": 0,
        "units": "px",
        "direction": "t -> t+2",
        "last_frame": "zero",
    }
    table = zarr.open_array(tmp_path / "flow.zarr/frame_name", mode="r")
    assert table.metadata.dimension_names == ("frame", "character")


def test_a_shard_without_motion_is_written_too(tmp_path):
    writer = raw.RawFlowWriter(tmp_path, "t -> t+1", "zero")
    writer.put(Entry(0, "0", np.zeros((200, 300, 2), np.float32), 0, "here"))
    writer.finish(lambda task: task())
    assert raw.is_complete(tmp_path)


def test_flow_images_share_the_largest_motion_of_their_video(tmp_path):
    write_with_interruptions(tmp_path, lambda journal: SpoolingWriter("png", tmp_path, journal))
    assert {path.name for path in tmp_path.glob("[!.]*")} == {f"{name}.png" for name in NAMES}
    for name, flow in zip(NAMES, FLOWS, strict=True):
        image = images.read_image(tmp_path / f"{name}.png")
        np.testing.assert_array_equal(image, flow_to_picture(flow, 40 / 64))


@pytest.mark.parametrize("sign", [1, -1])
def test_only_vectors_beyond_16_bits_are_shortened(sign):
    flow = sign * np.float32([[(2048, -100), (3, 1024), (500, 400)]])
    expected = sign * np.float32([[(512, -25), (1.5, 512), (500, 400)]])
    np.testing.assert_allclose(MotionLimiter("a").limit(flow), expected, atol=0.02)
