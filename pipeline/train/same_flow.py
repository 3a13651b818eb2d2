"""Refuse a training in which flow would have two meanings: another scale, gap or direction."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from vsodpipe import models
from vsodpipe.errors import DataError, shell
from vsodpipe.models.checkpoint import Checkpoint
from vsodpipe.models.recipe import Data
from vsodpipe.predict.flow import settings as flow_settings
from vsodpipe.predict.flow import stored
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.train.settings import Job, StageData


def check_flow(job: Job, data_by_stage: Sequence[StageData], initial: Sequence[Checkpoint]) -> None:
    """Raise DataError unless training, validation and the checkpoints of --init agree on flow."""
    if hasattr(models.load(job.model), "FLOW"):  # such a network takes flow over any gap
        return
    flows = list(_list_flows(job, data_by_stage))
    for index, (dataset, data, record) in enumerate(flows):
        for other, other_data, other_record in flows[:index]:
            takes_images = data.flow == other_data.flow == "picture"
            conflicts = flow_settings.find_conflicts(
                record, other_record, takes_images=takes_images
            )
            if conflicts:
                raise _explain_conflicts(dataset, conflicts, f"that of {other.name}")
        for saved in (saved for saved in initial if saved.stage.data.takes_flow):
            if conflicts := flow_settings.find_training_conflicts(saved, record):
                raise _explain_conflicts(dataset, conflicts, f"the training of {saved.file}")


def _list_flows(
    job: Job, data_by_stage: Sequence[StageData]
) -> Iterator[tuple[Dataset, Data, Mapping[str, Any]]]:
    """Yield each dataset whose flow the network gets, how it is read, and how it was made."""
    for stage, stage_data in zip(job.stages, data_by_stage, strict=True):
        uses = [(dataset, stage_data.stage.data) for dataset in stage_data.whole_training]
        uses += [(dataset, stage.data) for dataset in stage_data.validation]
        for dataset, data in uses:
            if data.takes_flow and not dataset.split.is_still:
                yield dataset, data, _read_record(dataset, data) or {}


def _read_record(dataset: Dataset, data: Data) -> Mapping[str, Any] | None:
    if data.needs_vectors and (reader := stored.open_vectors(dataset, data)):
        return reader.get_record(data.flow)
    return dataset.find_flow_record(of_vectors=data.needs_vectors and not dataset.is_stored)


def _explain_conflicts(
    dataset: Dataset, conflicts: Sequence[flow_settings.FlowConflict], reference: str
) -> DataError:
    options = [word for option, _, wanted in conflicts for word in (f"--{option}", wanted)]
    return DataError(
        f"{dataset.name} has flow with {flow_settings.describe_conflicts(conflicts)}, unlike "
        f"{reference}, so the network would misread it. Repeat its vsodpipe flow or pack command "
        f"with {shell(*options, '--force')}, and write the manifest again."
    )
