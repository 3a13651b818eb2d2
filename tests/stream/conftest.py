"""Fixtures of the tests of loading."""

import pytest


@pytest.fixture(autouse=True)
def short_probe(monkeypatch):
    """Try each transform with a single seed. The tests of that check override this fixture."""
    monkeypatch.setattr("vsodpipe.stream.transforms.probe.SEEDS", 1)
