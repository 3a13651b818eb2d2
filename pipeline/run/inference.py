"""The saliency maps of a network in a comparison: count the missing ones, and write them."""

from collections.abc import Sequence

from vsodpipe import record_files
from vsodpipe.datasets.catalogue import DatasetFolder
from vsodpipe.io import derived
from vsodpipe.io.fingerprints import compute_digests
from vsodpipe.manifest.source import Source
from vsodpipe.predict import job as predict_job
from vsodpipe.run import training
from vsodpipe.run.options import Network, RunOptions
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score.map_records import get_details


def count_missing_maps(network: Network, datasets: Sequence[DatasetFolder]) -> int:
    """Return the number of frames without a saliency map from the final weights of `network`."""
    digest = (
        compute_digests([training.locate_weights(network)])[0]
        if training.is_trained(network)
        else ""
    )
    missing = 0
    for dataset in datasets:
        for video in dataset.videos:
            record = derived.read_record(
                network.maps / dataset.name / video.name / record_files.MAPS
            )
            if record is None or get_details(record).get("checkpoint_digest") != digest:
                missing += len(video.frames)
    return missing


def write_maps(
    network: Network,
    source: Source,
    datasets: Sequence[str],
    options: RunOptions,
    reporter: Reporter,
) -> None:
    """Write the saliency maps of `network` for `datasets`; those that still fit are kept."""
    job = predict_job.TestOptions(
        training.locate_weights(network),
        source,
        dataset=datasets,
        out=network.maps,
        device=options.device,
        force=options.force,
        allow_outdated=True,  # `job.run` has checked
    )
    predict_job.test(job, reporter)
