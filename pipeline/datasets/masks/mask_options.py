"""Where `import` and `pack` find masks, and how they read them.

A new option is a field here, a parameter in `cli/`, and a row in `MASK_CASES` of
`tests/pack/test_settings.py`. The record of an import, what a repeated import inherits, proposed
commands and the cache key of a store's masks follow from the fields. For the update of a store to
inherit the option, `provenance/records/mask_choices.py` has to keep it, which that test checks.
"""

from dataclasses import dataclass
from typing import Any

from vsodpipe.runtime.option_fields import collect_given


@dataclass(frozen=True, kw_only=True)
class MaskOptions:
    """The options for masks. Those of a job and the record of an import inherit them."""

    masks: str | None = None
    """A folder, archive, video, array, export of a labelling tool, or a pattern."""
    classes: tuple[str, ...] = ()
    """Classes of these masks that are foreground (default: all). Only `import` has this option."""
    masks_as: str | None = None
    """What counts as foreground, a value of `mask_survey.CHOICES` (default: detected)."""
    unlabelled: str | None = None
    """`empty` gives empty masks to the frames without one, in videos that have any; or `skip`."""

    @property
    def mask_arguments(self) -> dict[str, Any]:
        """The fields that are set, such as {"masks_as": "black"}."""
        return collect_given(self, MaskOptions)

    @property
    def own_mask_options(self) -> list[str]:
        """The fields that are set, and that a benchmark or a manifest cannot follow."""
        return [name for name in self.mask_arguments if name != "masks_as"]

    @property
    def mask_key(self) -> list[Any]:
        """The JSON values that these options add to the cache key of a video's masks.

        An update may leave out `masks` and `unlabelled`, so the key has their effect instead: the
        files that were found, and whether frames were filled.
        """
        covered = ("masks", "masks_as", "unlabelled")
        others = [item for item in self.mask_arguments.items() if item[0] not in covered]
        return [self.masks_as, *others]
