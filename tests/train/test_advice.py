"""What `train` advises must lead somewhere."""

from contextlib import ExitStack
from pathlib import Path
from unittest.mock import Mock, patch

import pytest

from vsodpipe.io.files import write_bytes
from vsodpipe.train import review
from vsodpipe.train.distributed import Distributed
from vsodpipe.train.options import TrainOptions, prepare_job, summarise_run
from vsodpipe.train.stage_data import select_data


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def prepare(source, model, *stages, **values):
    options = TrainOptions(model=model, manifest=source, stage=stages, run=Path("run"), **values)
    with ExitStack() as reservation:
        return options, prepare_job(options, "cpu", Distributed(), Mock(), reservation)[0]


@pytest.mark.parametrize(
    ("words", "init", "limit", "is_advised"),
    [
        ("dbsnet pretrain", [], 10, True),
        ("dbsnet pretrain", [], 9, False),
        ("dbsnet pretrain", [Path("runs/a")], 10, False),
        ("dbsnet cpu", [], 10, False),
        ("ianet train", [], 10, False),
    ],
)
def test_few_labels_lead_to_the_pretrained_variant(
    source, monkeypatch, words, init, limit, is_advised
):
    monkeypatch.setattr(review, "FEW_LABELS", limit)
    _, job = prepare(source, *words.split(), init=init)
    reporter = Mock()
    review.review_new_run(job, [select_data(job.stages[0], source)], reporter)
    assert not reporter.warn.called
    said = str(reporter.say.mock_calls)
    assert ("only 9 annotated frames" in said and "train dbsnet --stage cpu" in said) == is_advised
    assert "note: stage" not in said, "the advice comes before the packing"


def test_the_next_stage_follows_a_pretraining(source):
    def propose(*arguments, **values):
        options, job = prepare(source, *arguments, **values)
        command = summarise_run(options, job, job.last).next
        return command.removeprefix("vsodpipe ").partition(" --manifest")[0]

    finetune = "--stage finetune --init run/checkpoints/pretrain.pt"
    changed = propose("dbsnet", "pretrain", assignments=["network.dim=16", "epochs=2"])
    assert changed == f"train dbsnet {finetune} --set network.dim=16"
    assert propose("dpa_pretrain") == f"train dpa {finetune}"
    assert propose("dbsnet", "finetune") == "test run"
    assert propose("smcf", "pretrain_rgb") == "train smcf --stage pretrain_flow"
    Path("rgb/checkpoints").mkdir(parents=True)
    Path("rgb/checkpoints/pretrain_rgb.pt").touch()
    assert propose("smcf", "pretrain_flow") == (
        "train smcf --stage finetune --init rgb/checkpoints/pretrain_rgb.pt "
        "--init run/checkpoints/pretrain_flow.pt"
    )


def test_the_result_has_the_best_weights(source):
    options, job = prepare(source, "dbsnet", "finetune")
    best = job.last.with_name("best.pt")
    with patch("vsodpipe.train.options.weights_io.locate", return_value=best):
        write_bytes(job.last, b"")
        assert summarise_run(options, job, job.last).value["weights"] == str(best)
