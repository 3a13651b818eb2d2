"""A `DecodedSource` that also records how the user has named the videos and masks.

After `vsodpipe pack clips --masks PATTERN`, the store remembers the folder and the pattern. Later
commands then notice a video that was added to `clips`, and an update reuses the pattern.
"""

import os
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from vsodpipe.pack.source import ListContext, Listing, Provenance
from vsodpipe.pack.sources.decoded.decoded_source import DecodedSource
from vsodpipe.provenance.records import mask_choices
from vsodpipe.provenance.records.relocation import Relocator
from vsodpipe.provenance.records.scanned import ScannedVideo
from vsodpipe.provenance.records.source_arguments import RECORD_KEY, Places, list_unpacked_videos


@dataclass(frozen=True, kw_only=True)
class WatchedSource(DecodedSource):
    """Videos to decode, whose store remembers the `places` that name them."""

    places: Places = field(default_factory=dict)
    choices: Sequence[mask_choices.MaskChoice] = ()
    has_new_choices: bool = False
    _removed: list[str] = field(default_factory=list, init=False, compare=False)
    """The files of the videos that `--remove` takes out, and that stay in their place."""

    def load_stored(self, url: str) -> list[ScannedVideo]:
        """See `PackSource`. In a copy of the project, their files are those of the copy."""
        return Relocator(url).locate_videos(super().load_stored(url))

    def list_videos(self, context: ListContext[ScannedVideo]) -> Listing[ScannedVideo]:
        """See `PackSource`."""
        removed = (video.url for video in context.stored if context.is_removed(video.name))
        self._removed[:] = filter(os.path.exists, removed)
        listing = super().list_videos(context)
        return replace(listing, is_stored=listing.is_stored and not self.has_new_choices)

    def describe(self, listing: Listing[ScannedVideo]) -> Provenance:
        """See `PackSource`."""
        provenance = super().describe(listing)
        made = dict(provenance.record.made)
        urls = {video.url for video in listing.videos}
        unpacked = {v.url for v in self.videos if v.frames or v.pattern} - urls
        places = {}
        for place, left_out in self.places.items():
            if left_out is None:
                places[place] = sorted(unpacked.union(list_unpacked_videos(place, urls)))
            else:
                places[place] = [*left_out, *self._removed]
        if places:
            made[RECORD_KEY] = places
        if self.choices:
            made[mask_choices.RECORD_KEY] = [choice.model_dump() for choice in self.choices]
        return replace(provenance, record=replace(provenance.record, made=made))
