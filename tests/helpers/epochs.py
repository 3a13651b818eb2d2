"""A digest of the content of an epoch, to compare two processes."""

import hashlib

from helpers.stores import open_reader
from vsodpipe import models
from vsodpipe.models import recipe
from vsodpipe.resolve.names import open_source
from vsodpipe.stream import loader


def digest(place: str, *options: str) -> list[str | int]:
    """Return manifest hash, samples, and the hash of the batches of the first epoch."""
    stage = recipe.override(models.stages("dbsnet")["debug"], list(options))
    source = open_source(place)
    clips = loader.Clips([open_reader(source, "TINY_train", stage.data.source)], stage)
    hasher = hashlib.sha256()
    for batch in loader.loader(clips, 0, 0, 2):
        for key in sorted(batch):
            is_list = key in ("key", "size")
            hasher.update(str(batch[key]).encode() if is_list else batch[key].numpy().tobytes())
    return [source.sha256(), len(clips), hasher.hexdigest()]
