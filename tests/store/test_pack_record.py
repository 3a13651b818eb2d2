"""All readers of a store's record give the same answer to a missing or damaged part."""

import pytest

from vsodpipe.errors import DataError
from vsodpipe.provenance.records.store_record import parse_settings
from vsodpipe.store import pack_record

RECORD = {
    "made_by": "vsodpipe pack",
    "settings": {"compression": "raw"},
    "inputs": {"bear/img": "1f"},
    "made": {"origin": "a.csv", "lengths": "many"},
}


def test_an_intact_record_is_read_whole():
    record = pack_record.require_record({"packed_from": RECORD}, "s.zarr")
    assert vars(record) == RECORD
    assert record.has_files("img") and not record.has_files("gt")
    assert record.read_detail("origin", str) == "a.csv"
    assert record.read_detail("lengths", list[int]) is None
    assert record.read_detail("maps", dict) is None


@pytest.mark.parametrize("part", ["settings", "inputs", "made"])
def test_a_damaged_part_is_empty_and_leaves_the_others(part):
    metadata = {"packed_from": RECORD | {part: None}}
    assert vars(pack_record.read_record(metadata)) == RECORD | {part: {}}
    with pytest.raises(DataError, match=r"s\.zarr: not a record"):
        pack_record.require_record(metadata, "s.zarr")


@pytest.mark.parametrize("metadata", [{}, {"packed_from": None}, {"packed_from": [7]}])
def test_a_missing_record_does_not_pass_for_default_settings(metadata):
    assert pack_record.read_record(metadata) == pack_record.PackRecord("", {}, {})
    with pytest.raises(DataError, match="its settings are corrupt"):
        parse_settings(metadata, "s.zarr")
