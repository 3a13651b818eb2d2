"""The fields of a manifest are read whatever their order, and commands only if they are old."""

import json
import shlex

import pytest

from vsodpipe.curate.options import ManifestOptions, build_command, collect_arguments
from vsodpipe.datasets.hints.manifest_commands import read_head
from vsodpipe.manifest.arguments import read_arguments

OPTIONS = ManifestOptions(
    ["a.json", "b"],
    name="x",
    video=["c*", "d"],
    where="motion > 1",
    sample=4,
    hold_out=0.25,
    seed=3,
    classes=("1", "2"),
    void=("9",),
)


@pytest.mark.parametrize(
    "order",
    [
        "version name root store datasets",
        "datasets name root store version",
        "root datasets store version name",
    ],
)
@pytest.mark.parametrize("name", ['"datasets": ', "x" * 40_000], ids=["quotes", "long"])
def test_a_head_in_any_order(tmp_path, order, name):
    head = {"version": 1, "name": name, "root": "..", "store": "0" * 16}
    values = {key: head.get(key, [{"root": "inner"}]) for key in order.split()}
    (file := tmp_path / "m.json").write_text(json.dumps(values, indent=4, separators=(",", " : ")))
    assert read_head(file) == head


def test_typed_arguments_precede_the_command_and_equal_it(tmp_path):
    arguments = collect_arguments(OPTIONS)
    for fields in (
        {"made_by": shlex.join(map(str, build_command(OPTIONS)))},
        {"made_by": "vsodpipe manifest other", "made_with": arguments.model_dump(mode="json")},
    ):
        (file := tmp_path / "m.json").write_text(
            json.dumps({"root": ".", **fields, "datasets": []})
        )
        assert read_arguments(file) == arguments
