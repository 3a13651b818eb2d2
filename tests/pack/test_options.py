"""Each option of `pack` is recorded or harmless, and is available in Python and over HTTP.

An option that changes a store without a record would leave that store "already up to date". One
that changes pixels, unknown to `Store.is_exact`, would give a store that is wrongly called exact.
"""

from dataclasses import fields

import numpy as np
import pytest

import vsodpipe as vp
from vsodpipe.cli import write_store
from vsodpipe.cli.parameters import list_parameters
from vsodpipe.datasets.engine_options import RECORDED_OPTIONS
from vsodpipe.datasets.masks.mask_options import MaskOptions
from vsodpipe.provenance.records.store_record import DecodeSettings
from vsodpipe.service.jobs.kinds import KINDS, list_available_options

OWN_RECORDS = {
    "remove": "provenance.records.removed_videos",
    "maps": "provenance.records.stored_maps",
    "segments": "provenance.records.segment_tables",
    "attributes": "provenance.records.attribute_sources",
}
"""The options that are no settings, each with the module that records it."""
HARMLESS = {
    **dict.fromkeys(("name", "more", "out", "data"), "says where the data is"),
    **dict.fromkeys(("network", "stage"), "chooses settings, which are recorded"),
    **dict.fromkeys(("batch", "compile", "memory", "cluster", "device"), "gives the same flow"),
    **dict.fromkeys(("dry_run", "as_json", "quiet"), "changes only what is printed"),
    "skip_bad": "the skipped videos are listed, and each update tries them again",
    "force": "rebuilds the store",
    "confirm": "only lets an update go on",
    "no_occlusion": "takes back a setting, which is recorded",
    "allow_outdated": "only skips a check of the source",
}
CHANGES_PIXELS = {"size": "16x24", "compression": "jpeg"}
"""The options that can change images or masks, each with a value that does."""
KEEPS_PIXELS = {
    "container": "both formats hold the same arrays",
    **dict.fromkeys(("flow", "flow_error", "direction", "occlusion", "cuts"), "is only for flow"),
    **dict.fromkeys(("engine", "weights", "updates", "tolerance"), "is only for flow"),
    **dict.fromkeys(("preset", "precision", "max_side"), "is only for flow"),
    **dict.fromkeys(("stride", "fps", "segments", "remove"), "chooses frames, and changes none"),
    **dict.fromkeys(("masks", "maps", "attributes"), "names a source"),
    **dict.fromkeys(("masks_as", "classes", "void", "unlabelled"), "says what the source means"),
}
NOT_IN_WRITE_STORE = {
    **dict.fromkeys(("name", "more", "out"), "it has positional arguments for them"),
    **dict.fromkeys(("masks", "map", "attributes"), "each video has a key for them"),
    **dict.fromkeys(("masks_as", "class", "void", "unlabelled"), "arrays need no decoding"),
    **dict.fromkeys(("segments", "fps"), "the caller slices the arrays"),
    "json": "it returns the result",
    "confirm": "frames and labels come together",
    "allow_outdated": "arrays have no source that could have changed",
}


def test_each_option_is_recorded_or_harmless():
    settings = {field.name for kind in (DecodeSettings, MaskOptions) for field in fields(kind)}
    recorded = {*settings, *RECORDED_OPTIONS, *OWN_RECORDS}
    options = {parameter.name for parameter in list_parameters("pack").values()}
    assert options - recorded == HARMLESS.keys()


def test_each_option_changes_pixels_or_has_a_reason():
    options = {parameter.name for parameter in list_parameters("pack").values()}
    assert options - HARMLESS.keys() - KEEPS_PIXELS.keys() == CHANGES_PIXELS.keys()


@pytest.mark.parametrize("option", CHANGES_PIXELS)
def test_a_store_with_changed_pixels_is_not_exact(option, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    frames = np.random.default_rng(0).integers(0, 256, (2, 32, 48, 3), np.uint8)

    def pack(name, **options):
        vp.write_store(name, {"cat": {"img": frames}}, **{"size": "native", **options}, quiet=True)
        is_same = np.array_equal(vp.Store(name).read("cat", 0, "img"), frames[0])
        description = vp.commands.store(name)
        return is_same, description["exact"], not description["changes"]

    assert pack("plain.zarr") == (True, True, True)
    assert pack("changed.zarr", **{option: CHANGES_PIXELS[option]}) == (False, False, False)


def test_write_store_takes_each_option_or_has_a_reason():
    keywords = {keyword.removesuffix("_") for keyword in write_store._KEYWORDS}
    assert list_parameters("pack").keys() - keywords == NOT_IN_WRITE_STORE.keys()


def test_a_job_takes_each_option_or_has_a_reason():
    for command, kind in KINDS.items():
        assert list_parameters(command).keys() <= {*list_available_options(command), *kind.refused}
