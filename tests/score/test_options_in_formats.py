"""Every option of `eval` and `stats` changes the result in every format, or is refused there."""

import csv
import io
import json
from pathlib import Path

import cv2
import numpy as np
import pytest

import vsodpipe as vp
from vsodpipe.cli.parameters import list_parameters
from vsodpipe.flows.files import write_flo
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes

EVAL_FORMATS = {
    **{form: ("--format", form) for form in ("table", "json", "csv", "markdown", "latex")},
    "--json": ("--json",),
}
EVAL_CHANGES = {
    "manifest": ((), ("--manifest", "more_test")),
    "protocol": ((), ("--protocol", "pysod")),
    "frames": ((), ("--frames", "all")),
    "resize": (("large",), ("--resize",)),
    "partial": (("some",), ("--partial",)),
    "skip_void": (("--protocol", "davis17"), ("--skip-void",)),
    "masks_as": ((), ("--masks-as", "black")),
    "class": ((), ("--class", "2")),
    "void": ((), ("--void", "3")),
    "metric": ((), ("--metric", "max_e")),
    "attributes": ((), ("--attributes", "site")),
    "compare": ((), ("--compare",)),
    "wide": ((), ("--wide",)),
    "quoted": (("--wide",), ("--quoted", "papers.csv")),
    "percent": ((), ("--percent",)),
    "curves": ((), ("--curves", "curves.svg")),
}
"""Option -> the words of both commands, and those that only the second one has."""
FLOW_CHANGES = {
    **{option: ((), added) for option, (_, added) in EVAL_CHANGES.items()},
    "partial": (("some_flow",), ("--partial",)),
    "metric": ((), ("--metric", "epe")),
}
STATS_FORMATS = {
    "table": (),
    "--json": ("--json",),
    "--csv": ("--csv", "out.csv"),
    "--preview": ("--preview", "out.png"),
}
STATS_CHANGES = {
    "sort": ((), ("--sort", "brightness")),
    "reverse": (("--sort", "brightness"), ("--reverse",)),
    "masks_as": (("--sort", "mask_area"), ("--masks-as", "black")),
    "class": (("--sort", "mask_area"), ("--class", "2")),
    "void": (("--sort", "mask_area"), ("--void", "3")),
    "cuts": ((), ("--cuts", "none")),
}
NO_CHANGE_OF_RESULT = {
    "eval": {"folders", "truth", "format", "json", "quiet", "workers", "allow_outdated"},
    "stats": {
        *("names", "csv", "preview", "json", "quiet"),
        *("cluster", "data", "force", "allow_outdated"),
    },
}
"""The arguments that choose the input or the format, or only how the result is computed."""


def write_video(folder, seed):
    """Write four frames with a cut in the middle, and masks with three labels."""
    for frame in range(4):
        coarse = np.random.default_rng([seed, frame // 2]).integers(0, 256, (4, 6, 3), np.uint8)
        image = np.roll(cv2.resize(coarse, (48, 32)), frame, 1) // (1 + frame // 2)
        mask = np.zeros((32, 48), np.uint8)
        mask[4:12, 4 : 12 + 2 * frame + seed] = 1
        mask[14:22, 20:30] = 2
        mask[26:30, 30:44] = 3
        mask[22:26, 20:30] = 255  # void
        write_bytes(folder / "RGB" / f"{frame:05d}.png", images.encode_png(image))
        write_bytes(folder / "GT" / f"{frame:05d}.png", images.encode_png(mask))


def write_maps(folder, shift, scale=1, frame_count=4):
    for number, video in enumerate(("lab_test/cat", "lab_test/dog", "more_test/eel")):
        for frame in range(frame_count):
            saliency = np.zeros((32, 48), np.uint8)
            saliency[2 + shift : 28, 5 + frame + number : 34] = 200
            enlarged = saliency.repeat(scale, 0).repeat(scale, 1)
            write_bytes(folder / video / f"{frame:05d}.png", images.encode_png(enlarged))


@pytest.fixture
def project(vsodpipe, tmp_path):
    for seed, video in enumerate(("lab_test/cat", "lab_test/dog", "more_test/eel")):
        write_video(tmp_path / "datasets" / video, seed)
    Path("datasets/lab_test/attributes.csv").write_text("video,site\ncat,north\ndog,south\n")
    Path("papers.csv").write_text("method,dataset,source,MAE\nKnown,lab_test,a paper,0.02\n")
    write_maps(Path("first"), shift=0)
    write_maps(Path("second"), shift=5)
    write_maps(Path("large"), shift=2, scale=2)
    write_maps(Path("some"), shift=3, frame_count=2)
    for folder, count in {"truth": 2, "flow": 2, "some_flow": 1}.items():
        for frame in range(count):
            write_flo(Path(folder, f"cat/{frame:05d}.flo"), np.full((4, 6, 2), len(folder), "f4"))
    return vsodpipe


def assert_is_refused(vsodpipe, words, added):
    code, out, err = vsodpipe(*words, *added)
    assert (code, out) == (2, "") and added[0] in err


def assert_changes_output(vsodpipe, words, added, file=None):
    """Require another output, or another content of `file`, than without the `added` words."""

    def run(*more):
        code, out, err = vsodpipe(*words, *more)
        return code, Path(file).read_bytes() if file else out, err

    _, plain_output, _ = run()
    code, output, err = run(*added)
    assert code == 0, err
    if added[0] == "--curves":
        assert Path(added[1]).is_file()
    elif added[0] == "--compare" and "csv" in words:
        assert "first vs second, per video" in err and " differs by " in err
    elif drop_records(output) == drop_records(plain_output):
        assert added[0] == "--metric" and output.startswith("{"), "only JSON has all metrics"


def drop_records(output):
    """Return JSON without what differs between any two runs; other output as it is."""
    if not output or output[:1] != "{":
        return output
    varying = {"record", "measured", "reused"}
    return json.loads(output, object_hook=lambda d: {k: d[k] for k in d.keys() - varying})


@pytest.mark.parametrize(("command", "changes"), [("eval", EVAL_CHANGES), ("stats", STATS_CHANGES)])
def test_every_option_is_listed(command, changes):
    assert list_parameters(command).keys() == changes.keys() | NO_CHANGE_OF_RESULT[command]


@pytest.mark.slow
@pytest.mark.parametrize("is_wide", [False, True])
@pytest.mark.parametrize("form", EVAL_FORMATS)
@pytest.mark.parametrize("option", EVAL_CHANGES)
@pytest.mark.sweep(3)
def test_an_option_of_eval(project, option, form, is_wide):
    shared, added = EVAL_CHANGES[option]
    if option == "curves":
        pytest.importorskip("matplotlib")
    if is_wide and option != "wide":
        shared = (*shared, "--wide")
    words = ("eval", "first", "second", *shared, "--manifest", "lab_test", "--workers", 1)
    is_refused = (option == "percent" and "json" in form) or (option == "attributes" and is_wide)
    check = assert_is_refused if is_refused else assert_changes_output
    check(project, (*words, *EVAL_FORMATS[form]), added)


@pytest.mark.slow
@pytest.mark.parametrize("form", EVAL_FORMATS)
@pytest.mark.parametrize("option", FLOW_CHANGES)
def test_an_option_of_eval_with_flow(project, option, form):
    shared, added = FLOW_CHANGES[option]
    words = ("eval", "flow", *shared, "--truth", "truth", *EVAL_FORMATS[form])
    check = assert_changes_output if option in ("partial", "metric") else assert_is_refused
    check(project, words, added)


@pytest.mark.slow
@pytest.mark.parametrize("form", STATS_FORMATS)
@pytest.mark.parametrize("option", STATS_CHANGES)
def test_an_option_of_stats(project, option, form):
    shared, added = STATS_CHANGES[option]
    file = {"--csv": "out.csv", "--preview": "out.png"}.get(form)
    if form == "--csv" and option in ("sort", "reverse"):
        file = None  # it has all frames in their order; the table beside it is sorted
    words = ("stats", "lab_test", *shared, *STATS_FORMATS[form])
    assert_changes_output(project, words, added, file)


def evaluate(vsodpipe, *words):
    code, out, err = vsodpipe("eval", *words, "--manifest", "lab_test", "--workers", 1)
    assert code == 0, err
    return out


def test_all_formats_have_the_means_by_attribute(project):
    words = ("first", "--attributes", "site", "--metric", "mae", "--format")
    scored = json.loads(evaluate(project, *words, "json"))["methods"]["first"]["datasets"]
    north = scored["lab_test"]["videos"]["cat"]["mae"]
    assert f"| site=north (1) | {north:.3f} |" in evaluate(project, *words, "markdown")
    assert rf"site=north (1) & {north:.3f} \\" in evaluate(project, *words, "latex")
    rows = list(csv.DictReader(io.StringIO(evaluate(project, *words, "csv"))))
    assert [(row["video"], row["attribute"], row["videos"]) for row in rows] == [
        ("cat", "", ""),
        ("dog", "", ""),
        ("", "site=north", "1"),
        ("", "site=south", "1"),
        ("total", "", ""),
    ]
    assert rows[2]["mae"] == f"{north:.6f}"


def test_the_formats_of_papers_have_the_comparison(project):
    words = ("first", "second", "--compare", "--metric", "jf", "--format")
    (pair,) = json.loads(evaluate(project, *words, "json"))["comparison"]["lab_test"]
    (row,) = pair["rows"]
    cells = [f"{row[key]:.3f}" for key in ("first", "other", "difference")]
    cells += [str(row["better"]), str(row["worse"])]  # too few videos for a p-value
    assert f"| J&F | {' | '.join(cells)} |" in evaluate(project, *words, "markdown")
    assert rf"J\&F & {' & '.join(cells)} \\" in evaluate(project, *words, "latex")


def test_json_refuses_percentages_but_a_notebook_shows_them(project):
    code, _, err = project("eval", "first", "--manifest", "lab_test", "--json", "--percent")
    assert code == 2 and "--percent is for tables" in err
    result = vp.commands.eval("first", manifest="lab_test", percent=True, metric="J", workers=1)
    total = result["methods"]["first"]["datasets"]["lab_test"]["total"]
    assert f">{100 * total['j_mean']:.1f}<" in result._repr_html_()


def test_an_attribute_that_a_dataset_lacks_gets_a_warning(project):
    manifests = ("--manifest", "lab_test", "--manifest", "more_test")
    _, _, err = project("eval", "first", *manifests, "--attributes", "site", "--workers", 1)
    assert "--attributes site: no evaluated video of more_test has a value" in err


def test_each_method_has_its_own_means_by_attribute(project):
    def read_rows(*methods):
        options = ("--manifest", "lab_test", "--workers", 1, "--attributes", "site")
        out = project("eval", *methods, *options, "--format", "markdown")[1]
        return [line for line in out.splitlines() if "north" in line]

    first, second = read_rows("first", "second")
    assert first != second and [second] == read_rows("second")
