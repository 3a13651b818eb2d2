"""Which frames `train` searches for leaks between its splits."""

from unittest.mock import Mock

import pytest

from vsodpipe.train import leaks


@pytest.mark.parametrize("has_files", [True, False])
def test_original_files_are_preferred_to_the_resized_frames_of_a_store(monkeypatch, has_files):
    monkeypatch.setattr(leaks.hashing, "is_data_available", lambda source, split: has_files)
    monkeypatch.setattr(leaks, "open_reader", lambda *_, **__: "files")
    monkeypatch.setattr(leaks, "LeakSearch", search := Mock())
    search.return_value.configure_mock(unread_frames=0, find_leaks=lambda reporter: [])
    run = Mock()
    run.data.configure_mock(datasets=["A"], validation=[Mock(dataset="B", frames=1)])
    run.data.training.split.return_value = Mock(dataset="A", frames=1)
    run.data.source.manifest.datasets = []
    run.clips.readers = [Mock(dataset="A", open_for_statistics=lambda split: "store")]
    assert not leaks.report_leaks(run, may_defer=False)
    search.assert_called_once_with(["files" if has_files else "store"], ["files"])
