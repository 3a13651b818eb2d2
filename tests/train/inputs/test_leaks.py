"""Which frames `train` searches for leaks between its splits."""

from unittest.mock import Mock

import pytest

from vsodpipe.stream.reading.store_reader import StoreReader
from vsodpipe.train import leaks


@pytest.mark.parametrize("has_files", [True, False])
def test_original_files_are_preferred_to_the_resized_frames_of_a_store(monkeypatch, has_files):
    monkeypatch.setattr(leaks, "LeakSearch", search := Mock())
    search.return_value.configure_mock(unread_frames=0, find_leaks=lambda reporter: [])
    training, validation = (
        Mock(is_available=lambda: has_files, split=Mock(frames=1)) for _ in range(2)
    )
    training.switch_to_store = lambda store: store
    run = Mock(data=Mock(training=[training], validation=[validation]))
    run.job.source.manifest.datasets = []
    run.clips.readers = [Mock(StoreReader, dataset=training.name, store="store")]
    assert not leaks.report_leaks(run, may_defer=False)
    search.assert_called_once_with([training if has_files else "store"], [validation])


def test_the_other_val_and_test_data_of_the_manifest_are_searched_too(monkeypatch):
    datasets = [Mock(split=Mock(split=name)) for name in ("train", "val", "test", "train")]
    monkeypatch.setattr(leaks, "list_datasets", lambda _: datasets)
    run = Mock(data=Mock(training=datasets[:1], validation=[]))
    assert leaks._list_evaluated(run) == datasets[1:3]
