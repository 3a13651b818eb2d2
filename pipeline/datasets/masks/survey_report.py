"""Tell the user how masks are read, and warn if the amount of foreground is unusual.

A `Survey` is the result of examining a sample of mask files (see `mask_survey`). `report_surveys`
prints a line such as `DAVIS_train: masks: white on black, about 8 % foreground`.
"""

from collections.abc import Sequence

import numpy as np

from vsodpipe.datasets.masks import mask_decoding
from vsodpipe.datasets.masks.background_value import MIN_USUAL_FOREGROUND
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK
from vsodpipe.datasets.masks.mask_survey import Survey, describe_encoding
from vsodpipe.errors import few
from vsodpipe.runtime.progress import Reporter

MAX_USUAL_FOREGROUND = 0.6
"""Foreground fraction above which a warning is shown."""


def report_surveys(
    name: str,
    surveys: Sequence[Survey],
    reporter: Reporter,
    what: str = "masks",
    *,
    is_known: bool = False,
) -> None:
    """Print how masks are read, and their fraction of foreground. Warn if either is doubtful.

    Args:
        name: The name of the dataset.
        surveys: One survey of the dataset, or one for each video.
        reporter: Receives the message.
        what: What the message calls the files; `maps` for saliency maps.
        is_known: Whether the user knows the encoding already, so that only warnings are printed.
    """
    if not surveys:
        return
    encodings = _list_encodings(surveys)
    share = float(
        np.average([s.foreground for s in surveys], weights=[s.file_count for s in surveys])
    )
    words = _describe_share(share, all(part.is_complete for part in surveys))
    text = f"{name}: {what}: {', '.join(encodings)}, {words if share else 'all empty'}"
    if levels := sorted({level for part in surveys for level in part.doubtful_levels}):
        reporter.warn(
            f"{text}. Besides white, these grey levels count as foreground: "
            f"{few(list(map(str, levels)))}. If they mark shadows or unlabelled pixels, use "
            f"--masks-as white, which takes the levels above {mask_decoding.THRESHOLD}; else "
            "--masks-as objects."
        )
    elif MIN_USUAL_FOREGROUND <= share <= MAX_USUAL_FOREGROUND:
        if not is_known:
            reporter.say(text)
    else:
        mask_remedy = "use vsodpipe manifest --masks-as"
        remedy = "write white objects on black" if what == "maps" else mask_remedy
        reporter.warn(f"{text}. If that is wrong, {remedy}.")


def report_saliency_maps(name: str, survey: Survey, reporter: Reporter, *, are_ours: bool) -> None:
    """Report what is unusual about the saliency maps in the folder `name`.

    `are_ours` says that vsodpipe wrote the maps, so the user is not told to change their encoding.
    """
    is_usual = survey.encoding == WHITE_ON_BLACK
    share = survey.foreground
    if not are_ours or MIN_USUAL_FOREGROUND <= share <= MAX_USUAL_FOREGROUND:
        report_surveys(name, [survey], reporter, "maps", is_known=is_usual)
        return
    finding = f"have {_describe_share(share, survey.is_complete)}, which is unusual"
    if not share:
        finding = f"have no pixel above {mask_decoding.THRESHOLD}"
    encoding_note = "" if is_usual else f" They are read as {describe_encoding(survey.encoding)}."
    reporter.warn(f"{name}: the saliency maps {finding}.{encoding_note}")


def _list_encodings(surveys: Sequence[Survey]) -> list[str]:
    """Describe each encoding once, also if its videos have different numbers of objects."""
    counts_by_method: dict[str, dict[str, int]] = {}
    for survey in surveys:
        text = describe_encoding(survey.encoding, survey.object_count)
        method = text.rpartition(" by ")[2]  # `colour` for `3 objects by colour`
        counts_by_method.setdefault(method, {})[text] = survey.object_count
    descriptions = []
    for counts in counts_by_method.values():
        text = max(counts, key=counts.__getitem__)  # the description with the most objects
        descriptions.append(f"up to {text}" if len(counts) > 1 else text)
    return descriptions


def _describe_share(share: float, is_exact: bool) -> str:
    about = "" if is_exact else "about "
    decimals = 0 if share >= 0.01 else 2
    return f"{about}{share * 100:.{decimals}f} % foreground"
