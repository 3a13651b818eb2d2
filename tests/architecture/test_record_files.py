"""Every record file is named and explained in one module."""

import ast
from itertools import pairwise

import pytest

from helpers.package import nodes, sources
from vsodpipe import record_files

NAMES = {value for key, value in vars(record_files).items() if key.isupper()}


def test_each_record_has_its_writer_its_reader_and_the_cost_of_deleting_it():
    file = sources()["vsodpipe.record_files"]
    statements = ast.parse(file.read_text(encoding="utf-8")).body
    explanations = {
        assignment.value.value: docstring.value.value
        for assignment, docstring in pairwise(statements)
        if isinstance(assignment, ast.Assign)
    }
    assert explanations.keys() == NAMES
    for name, text in explanations.items():
        assert all(label in text for label in ("Writer:", "Reader:", "If deleted:")), name


@pytest.mark.checkout
def test_no_other_module_spells_out_the_name_of_a_record():
    file_names = {name for name in NAMES if "." in name}  # the others are ordinary words
    for module, file in sources().items():
        if module != "vsodpipe.record_files":
            literals = {node.value for node in nodes(file) if isinstance(node, ast.Constant)}
            assert not literals & file_names, module
