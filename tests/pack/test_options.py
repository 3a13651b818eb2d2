"""Each option of `pack` is recorded or harmless, and is available in Python and over HTTP.

An option that changes a store without a record would leave that store "already up to date".
"""

from dataclasses import fields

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
}
NOT_IN_WRITE_STORE = {
    **dict.fromkeys(("name", "more", "out"), "it has positional arguments for them"),
    **dict.fromkeys(("masks", "map", "attributes"), "each video has a key for them"),
    **dict.fromkeys(("masks_as", "class", "void", "unlabelled"), "arrays need no decoding"),
    **dict.fromkeys(("segments", "fps"), "the caller slices the arrays"),
    "json": "it returns the result",
}


def test_each_option_is_recorded_or_harmless():
    settings = {field.name for kind in (DecodeSettings, MaskOptions) for field in fields(kind)}
    recorded = {*settings, *RECORDED_OPTIONS, *OWN_RECORDS}
    options = {parameter.name for parameter in list_parameters("pack").values()}
    assert options - recorded == HARMLESS.keys()


def test_write_store_takes_each_option_or_has_a_reason():
    keywords = {keyword.removesuffix("_") for keyword in write_store._KEYWORDS}
    assert list_parameters("pack").keys() - keywords == NOT_IN_WRITE_STORE.keys()


def test_a_job_takes_each_option_or_has_a_reason():
    for command, kind in KINDS.items():
        assert list_parameters(command).keys() <= {*list_available_options(command), *kind.refused}
