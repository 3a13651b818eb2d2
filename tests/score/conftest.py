import pytest


@pytest.fixture(autouse=True)
def outside_the_checkout(tmp_path_factory, monkeypatch):
    """In the checkout, each look-up of a card reads all those in the default data root."""
    monkeypatch.chdir(tmp_path_factory.getbasetemp())
