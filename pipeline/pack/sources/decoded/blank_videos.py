"""Give the scanned videos without any object the mask encoding of their recording or their store.

`datasets.masks.blank_masks` has the rule. A scan sees only one recording, so the whole store is
asked afterwards, in `adopt_store_encodings`.
"""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace

from vsodpipe.datasets.masks import blank_masks
from vsodpipe.datasets.masks.blank_masks import MaskSample
from vsodpipe.datasets.masks.mask_decoding import WHITE_ON_BLACK, MaskEncoding
from vsodpipe.datasets.masks.mask_survey import SAMPLE_SIZE
from vsodpipe.io import images
from vsodpipe.pack.sources.decoded.label_arrays import to_file_list
from vsodpipe.pack.sources.decoded.label_reading import hash_json
from vsodpipe.provenance.records.scanned import Labels, ScannedVideo
from vsodpipe.runtime.progress import Reporter


def adopt_recording_encoding(labels: Labels, encoding: MaskEncoding) -> Labels:
    """Return the labels of a segment, with its recording's `encoding` if they are blank by it."""
    is_blank = labels.foreground and blank_masks.is_blank(_sample_masks(labels), encoding)
    return _read_as_blank(labels, encoding) if is_blank else labels


def adopt_store_encodings(
    videos: Sequence[ScannedVideo], stored_videos: Sequence[ScannedVideo], reporter: Reporter
) -> list[ScannedVideo]:
    """Return `videos`, of which those without an object have the encoding of the others."""
    with_foreground = [video for video in videos if video.labels.foreground]
    if len({video.labels.reading for video in with_foreground}) < 2:
        return list(videos)
    samples = defaultdict(list)  # videos with another `--masks-as` are another source
    for labels in (video.labels for video in with_foreground if video.labels.foreground < 1):
        samples[labels.chosen_reading.masks_as].append(_sample_masks(labels))
    sources = {choice: blank_masks.SourceEncodings(masks) for choice, masks in samples.items()}
    stored_contents = {video.labels.content for video in stored_videos}
    has_new_masks = any(video.labels.content not in stored_contents for video in with_foreground)
    adopted = {}
    doubtful: dict[bool, list[str]] = {}
    for video in with_foreground:
        labels = video.labels
        is_usual = labels.reading == str(WHITE_ON_BLACK) and labels.foreground < 1
        source = sources.get(labels.chosen_reading.masks_as)
        if source is None or (is_usual and not has_new_masks):  # an earlier command has decided
            continue
        encoding, is_doubtful = source.find_blank_encoding(_sample_masks(labels))
        if encoding is not None:
            adopted[video.name] = replace(video, labels=_read_as_blank(labels, encoding))
        if is_doubtful:
            doubtful.setdefault(encoding is not None, []).append(video.name)
    for as_void, names in doubtful.items():
        reporter.warn(blank_masks.describe_doubt(names, as_void))
    return [adopted.get(video.name, video) for video in videos]


def _sample_masks(labels: Labels) -> MaskSample:
    files = [file for entry in labels.list_files()["gt"] for file in to_file_list(entry or ())]
    return MaskSample(MaskEncoding.parse(labels.reading), images.sample_evenly(files, SAMPLE_SIZE))


def _read_as_blank(labels: Labels, encoding: MaskEncoding) -> Labels:
    """Return `labels` with this encoding, and without what was found by their own."""
    return replace(
        labels,
        content=hash_json([labels.content, str(encoding)]),
        reading=str(encoding),
        foreground=0.0,
        has_overlap=False,
        doubtful_levels=(),
        odd_file="",
        shares=(),
        filling_values=(),
    )
