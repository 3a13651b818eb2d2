"""Released checkpoints give the same maps, and resumed runs get the same batches."""

import json

import pytest
from released import results

RECORDED = json.loads(results.FILE.read_text())


@pytest.mark.parametrize("variant", results.NETWORKS)
def test_a_network_has_the_same_weights_maps_and_loss(variant):
    assert results.run_network(variant) == pytest.approx(RECORDED["networks"][variant], rel=1e-5)


def test_cached_features_get_the_same_augmentation():
    assert results.augment_features() == pytest.approx(RECORDED["augmented features"], rel=1e-5)


@pytest.mark.parametrize("variant", results.SAMPLING)
def test_an_epoch_has_the_same_batches(variant):
    assert results.load_epoch(variant) == RECORDED["epochs"][variant]
