# FORWARD
from vsodpipe.manifest.schema import Source, Split
from vsodpipe.resolve.dataset import Dataset
from vsodpipe.train import run_provenance


def hash_contents(source: Source, split: Split) -> str | None:
    return run_provenance.hash_contents(Dataset(source, split))
