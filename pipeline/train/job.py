"""Train a network: the command `train`, `vsodpipe.fit`, the demo and A2S-v2 all start here."""

from vsodpipe import models
from vsodpipe.errors import unknown
from vsodpipe.runtime import own_code
from vsodpipe.runtime.outcome import Outcome
from vsodpipe.runtime.progress import Reporter
from vsodpipe.train.one_network import train_network
from vsodpipe.train.options import TrainOptions as TrainOptions

A2S_V2 = "a2s-v2"
"""The model name that trains both stages of A2S-v2, see `a2s.chain`."""


def run(options: TrainOptions, reporter: Reporter) -> Outcome:
    """Train a network, or resume a run. `Outcome.value` has the run folder and its weights.

    Raises Interrupted if the run can be resumed, and the errors of `loop.train`.
    """
    if options.model == A2S_V2:
        from vsodpipe.train.a2s import chain  # other trainings need not load the CRF and evaluation

        return chain.run(options, reporter)
    if own_code.parse_file_spec(options.model) is None and options.model not in models.names():
        raise unknown("model", options.model, (*models.names(), A2S_V2))
    return train_network(options, reporter)
