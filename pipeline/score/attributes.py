"""Metrics by attribute: by the values of an attribute of the dataset, or by the list of DAVIS.

That list is `db_info.yml` in the DAVIS download or evaluation code: `sequences`, each with a `name`
and its `attributes`, such as occlusion. It is not part of vsodpipe.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import yaml

from vsodpipe.attribute_table import format_value
from vsodpipe.errors import DataError, few
from vsodpipe.io.text import make_name_key, read_text
from vsodpipe.runtime.progress import Reporter
from vsodpipe.score.results import EvalResult, MetricRow
from vsodpipe.stats.video_attributes import VideoAttributes

LIST_PATHS = ("db_info.yml", "db_info.yaml", "Annotations/db_info.yml", "data/db_info.yaml")
"""Paths of the list in the download and the evaluation code."""
MAX_BYTES = 2**22
"""Size limit; the official list has 20 kB."""


def is_attribute_name(option: Path) -> bool:
    """Return whether `--attributes` names an attribute of the videos, and no list of DAVIS."""
    has_list = option.is_file() or any((option / path).is_file() for path in LIST_PATHS)
    return str(option).isidentifier() and not has_list


def add_value_means(
    result: EvalResult, name: str, attributes: VideoAttributes, reporter: Reporter
) -> None:
    """Add to each dataset of `result` the mean metrics for each value of an attribute."""
    datasets_without = set()
    for method in result["methods"].values():
        for dataset, scored in method["datasets"].items():
            groups = defaultdict(list)
            for video, row in scored["videos"].items():
                groups[attributes.get_value(name, dataset, video)].append(row)
            lacking = groups.pop(None, None)
            means = {
                f"{name}={format_value(value)}": _average_videos(groups[value])
                for value in sorted(value for value in groups if value is not None)
            }
            if means:
                rest = {f"no {name}": _average_videos(lacking)} if lacking else {}
                scored["attributes"] = means | rest
            else:
                datasets_without.add(dataset)
    if datasets_without:
        names = few(sorted(datasets_without))
        reporter.warn(f"--attributes {name}: no evaluated video of {names} has a value.")


def read_attributes(path: Path) -> dict[str, tuple[str, ...]]:
    """Return the attributes of each video from the list, a file or a folder that contains it.

    Raises DataError if there is no valid list.
    """
    file = path
    if path.is_dir():
        file = next(
            (path / list_path for list_path in LIST_PATHS if (path / list_path).is_file()), path
        )
        if file == path:
            raise DataError(
                f"{path}: contains no {' or '.join(LIST_PATHS[:2])}. Give the file itself."
            )
    try:
        # the base loader builds only text, lists and dicts: `007` and `NO` stay as they are
        rows = yaml.load(read_text(file, limit=MAX_BYTES), yaml.BaseLoader)["sequences"]
        attributes = {
            make_name_key(_require_text(row["name"])): _parse_attributes(row["attributes"])
            for row in rows
        }
    except (yaml.YAMLError, TypeError, KeyError, ValueError, RecursionError) as error:
        raise DataError(
            f"{file}: expected the official list of DAVIS, with `sequences` that have a `name` and "
            "`attributes`. Use db_info.yml from the download."
        ) from error
    return attributes


def _parse_attributes(value: Any) -> tuple[str, ...]:
    """Return the attributes in a list, or in a text such as `OCC` or `OCC, FM`."""
    if isinstance(value, list):
        return tuple(map(_require_text, value))
    if _require_text(value) in ("~", "null", "Null", "NULL"):
        return ()
    return tuple(value.replace(",", " ").split())


def _require_text(value: Any) -> str:
    """Return a scalar as text. Nothing else, as YAML aliases can expand to billions of items."""
    if not isinstance(value, str):
        raise TypeError("not text")
    return value


def add_attribute_means(result: EvalResult, attributes: Mapping[str, Sequence[str]]) -> None:
    """Add the mean metrics per attribute to each dataset of `result` that the list covers.

    Raises DataError if the list covers only some videos of a dataset, or no dataset at all.
    """
    count = 0
    for method in result["methods"].values():
        for dataset, scored in method["datasets"].items():
            videos = scored["videos"]
            missing = [video for video in videos if video not in attributes]
            if len(missing) == len(videos):
                continue
            if missing:
                raise DataError(
                    f"attributes: {missing[0]} of {dataset} is not in the list. Add it."
                )
            count += 1
            names = sorted({name for video in videos for name in attributes[video]})
            scored["attributes"] = {
                name: _average_videos([row for v, row in videos.items() if name in attributes[v]])
                for name in names
            }
    if not count:
        raise DataError(
            "attributes: none of these videos is in the list. Use that of this dataset."
        )


def _average_videos(rows: Sequence[MetricRow]) -> MetricRow:
    means: MetricRow = {"videos": len(rows)}
    for key in rows[0]:
        values = [row[key] for row in rows if row.get(key) is not None]
        if key != "frames":
            means[key] = float(np.mean(values)) if values else None
    return means
