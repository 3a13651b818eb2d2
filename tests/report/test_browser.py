"""The report in a real browser: no errors, no requests, and all controls work.

Needs Playwright's Python package and a Chromium of the system (`apt-get install chromium`).
"""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from helpers.browser import chromium, expect
from helpers.map_sets import Columns, make_source, write_maps
from vsodpipe.io import images
from vsodpipe.io.files import write_bytes
from vsodpipe.report import job as report_job
from vsodpipe.report.job import ReportOptions
from vsodpipe.runtime.progress import Reporter

GOOD: Columns = {f"v{n}": [4, 4, n % 5, 4, 4, 4] for n in range(1, 13)}
BAD: Columns = {name: [3, 2, 1, 2, 2, 3] for name in GOOD}
pytestmark = pytest.mark.checkout

HOSTILE = "<img src=x onerror=document.title=1>"


@pytest.fixture(scope="module")
def browser() -> Iterator[Any]:
    yield from chromium()


@pytest.fixture(scope="module")
def page_file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A report on two methods and one training run, with names that contain markup."""
    folder = tmp_path_factory.mktemp("page")
    source = make_source(folder / "data", {"DAVIS_test": {**GOOD, HOSTILE: [4] * 6}})
    for frame in (f for video in source.manifest.datasets[0].videos for f in video.frames):
        image = np.full((10, 10, 3), 100, np.uint8)
        write_bytes(Path(source.path(frame.img)), images.encode_jpeg(image))
    run = folder / "ours"
    rows = [{"stage": "main", "loss": 1 / n, "lr": 0.1 / n} for n in range(1, 30)]
    for place, j in ((15, 0.25), (30, 0.5)):
        proxy = {"j": j, "f_boundary": 0.1, "s": 0.6, "f_adaptive": 0.3, "mae": 0.05}
        rows.insert(place, {"stage": "main", "proxy": proxy})
    write_bytes(run / "events.jsonl", "\n".join(map(json.dumps, rows)).encode())
    write_bytes(run / "run.json", b'{"model": "dbsnet", "manifest": "m.json"}')
    write_bytes(run / "recipe.toml", b"lr = 0.1\n")
    write_maps(run / "maps" / "DAVIS_test", {**GOOD, HOSTILE: [4] * 6})
    write_maps(folder / "other" / "DAVIS_test", {**BAD, HOSTILE: [1, 1, 3, 1, 1, 1]})
    places = [run, folder / "other"]
    options = ReportOptions(places=places, manifests=[str(source.file)], out=folder / "page.html")
    report_job.run(options, Reporter(quiet=True))
    return folder / "page.html"


@pytest.fixture
def page(browser: Any, page_file: Path) -> Iterator[Any]:
    """The page, opened from disk. At the end, there must be no errors or requests."""
    faults: list[str] = []
    requests: list[str] = []
    context = browser.new_context(viewport={"width": 1280, "height": 800}, color_scheme="light")
    opened = context.new_page()
    opened.on("console", lambda message: faults.append(message.text))
    opened.on("pageerror", lambda error: faults.append(str(error)))
    opened.on("request", lambda request: requests.append(request.url))
    opened.goto(page_file.as_uri())
    yield opened
    assert faults == []
    outside = {url for url in requests if not url.startswith("data:image/webp;")}
    assert outside == {page_file.as_uri()}
    assert opened.title() == "ours, other - vsodpipe report", "a name was run as a script"
    context.close()


def column(page: Any, section: str, place: int) -> list[str]:
    found = page.locator(f"section[aria-labelledby={section}] tbody tr > :nth-child({place})")
    texts: list[str] = found.all_inner_texts()
    return texts


def test_sections_and_numbers(page: Any) -> None:
    assert page.locator("h2").all_inner_texts() == [
        "Scores",
        "Videos",
        "Comparison",
        "Curves",
        "Data",
        "Frames",
        "Training",
        "Reproduce",
    ]
    data = json.loads(page.locator("#data").inner_text() or page.locator("#data").text_content())
    totals = {m["name"]: m["total"]["jf"] for m in data["datasets"][0]["methods"]}
    assert column(page, "scores", 1) == ["ours", "other"]
    assert column(page, "scores", 2) == [f"{totals[name]:.3f}" for name in ("ours", "other")]
    assert page.locator("section[aria-labelledby=scores] .best").count() >= 1
    assert page.locator("path.curve").count() >= 2 * 2 + 2 + 5 + 5
    assert HOSTILE in column(page, "videos", 1)
    page.get_by_label("show all scores").check()
    heads = page.locator("section[aria-labelledby=scores] thead th").all_inner_texts()
    assert "MAE" in heads and len(heads) > 15


def test_the_statistics_of_the_videos_can_be_sorted(page: Any) -> None:
    assert HOSTILE in column(page, "statistics", 1)
    page.locator(".stats").get_by_role("button", name="video").click()
    assert column(page, "statistics", 1)[1:] == list(GOOD)
    page.locator(".stats").get_by_role("button", name="video").click()
    assert column(page, "statistics", 1)[0] == "v12"


def test_a_quoted_metric_outside_the_protocol_is_shown(
    browser: Any, page_file: Path, tmp_path: Path
) -> None:
    (tmp_path / "papers.csv").write_text(
        "method,dataset,source,s_measure,mae\ntheirs,DAVIS_test,table 1,0.927,0.016\n"
    )
    options = ReportOptions(
        places=[page_file.parent / "other"],
        manifests=[str(next(page_file.parent.glob("data/**/*.json")))],
        out=tmp_path / "page.html",
        quoted=tmp_path / "papers.csv",
    )
    report_job.run(options, Reporter(quiet=True))
    with browser.new_context() as context:
        page = context.new_page()
        page.goto(options.out.as_uri())
        row = page.locator("section[aria-labelledby=scores] tbody tr", has_text="theirs")
        assert "0.927" in row.inner_text() and "0.016" not in row.inner_text()
        page.get_by_label("show all scores").check()
        assert "0.016" in row.inner_text()


def test_a_tiny_negative_score_is_zero_and_can_be_best(
    browser: Any, page_file: Path, tmp_path: Path
) -> None:
    text = re.sub(r'"j_decay":[-\d.e]+', '"j_decay":-0.0001', page_file.read_text())
    (tmp_path / "page.html").write_text(text)
    with browser.new_context() as context:
        page = context.new_page()
        page.goto((tmp_path / "page.html").as_uri())
        page.get_by_label("show all scores").check()
        cell = page.locator("section[aria-labelledby=scores] [title='-0.0001']").first
        assert (cell.inner_text(), cell.get_attribute("class")) == ("0.000", "best")


def test_validation_scores_are_drawn_as_estimates(page: Any) -> None:
    training = page.locator("section[aria-labelledby=training]")
    figure = training.locator("figure", has_text="Estimated scores during training")
    assert figure.locator("path.curve").count() == 5 and figure.locator("circle").count() == 2 * 5
    label = figure.locator("svg").get_attribute("aria-label")
    assert "score over step, J, F, S, adp F, MAE" in label
    first, last = (figure.locator("circle.m0").nth(i) for i in (0, 1))
    assert float(first.get_attribute("cy")) > float(last.get_attribute("cy")), "J has not risen"
    assert float(last.get_attribute("cx")) == 420 - 14, "the last point is not at the right"
    assert "Do not publish them" in training.inner_text()
    assert figure.locator("ul.key li").all_inner_texts() == ["J", "F", "S", "adp F", "MAE"]


def test_sorting(page: Any) -> None:
    before = column(page, "videos", 1)
    head = page.locator("section[aria-labelledby=videos] thead th").nth(1)
    head.get_by_role("button").click()
    assert head.get_attribute("aria-sort") == "descending", "the best method is not first"
    values = [float(text) for text in column(page, "videos", 2)]
    assert values == sorted(values, reverse=True) and values[0] > values[-1]
    head.get_by_role("button").press("Enter")
    assert head.get_attribute("aria-sort") == "ascending"
    assert [float(text) for text in column(page, "videos", 2)] == sorted(values)
    page.locator("section[aria-labelledby=videos] thead button").first.click()
    assert head.get_attribute("aria-sort") is None
    names = column(page, "videos", 1)
    assert sorted(names) == sorted(before) and names.index("v2") < names.index("v10")
    page.get_by_role("combobox", name="Score").select_option("mae")
    page.locator("section[aria-labelledby=videos] thead button").nth(1).click()
    errors = [float(text) for text in column(page, "videos", 2)]
    assert errors == sorted(errors), "errors are not in ascending order"


def test_slider(page: Any) -> None:
    strip = page.locator("article.strip").first
    for image in strip.locator("img").all():
        expect(image).not_to_have_js_property("naturalWidth", 0)
    assert strip.locator("img").count() == 2 + 2 * 2
    slider = strip.locator("input[type=range]")
    slider.focus()
    page.keyboard.press("Home")
    first = slider.get_attribute("aria-valuetext")
    pictures = strip.locator("img").evaluate_all("images => images.map(image => image.src)")
    page.keyboard.press("ArrowRight")
    assert "frame 00001" in first and "frame 00002" in slider.get_attribute("aria-valuetext")
    assert "frame 00002 (2 of 4 shown" in strip.locator("output").inner_text()
    moved = strip.locator("img").evaluate_all("images => images.map(image => image.src)")
    assert moved[1] == pictures[1] and moved[2] != pictures[2], (
        "expected the same mask and another map"
    )
    strip.get_by_label("previous frame").click()
    assert slider.get_attribute("aria-valuetext") == first


@pytest.mark.parametrize("width", [390, 900, 1280])
def test_the_maps_of_the_methods_stand_side_by_side(page: Any, width: int) -> None:
    page.set_viewport_size({"width": width, "height": 844})
    maps = page.locator("article.strip").first.locator("figure", has_text=": map")
    first, second = (figure.bounding_box() for figure in maps.all())
    assert first["y"] == second["y"] and 0 < second["x"] - first["x"] - first["width"] < 20


def test_the_page_opens_with_what_differs_and_has_no_useless_p(
    browser: Any, page_file: Path, tmp_path: Path
) -> None:
    pair = json.dumps({"first": "ours", "other": "other", "rows": []})
    text = page_file.read_text().replace('"differences":[]', f'"differences":[{pair}]')
    (tmp_path / "page.html").write_text(text.replace('"has_p":true', '"has_p":false'))
    with browser.new_context() as context:
        page = context.new_page()
        page.goto((tmp_path / "page.html").as_uri())
        assert page.locator("h2").first.inner_text() == "What differs"
        assert page.locator("section[aria-labelledby=comparison] thead th").all_inner_texts()[
            -2:
        ] == [
            "better",
            "worse",
        ]


def test_theme(page: Any) -> None:
    body, button = page.locator("body"), page.locator("#theme")

    def paper() -> str:
        colour: str = page.evaluate("getComputedStyle(document.body).backgroundColor")
        return colour

    light = paper()
    expect(button).to_have_text("Theme: system")
    page.emulate_media(color_scheme="dark")
    expect(body).not_to_have_css("background-color", light)  # it follows the system
    dark = paper()
    button.click()
    expect(button).to_have_text("Theme: light")
    expect(body).to_have_css("background-color", light)
    button.click()
    page.emulate_media(color_scheme="light")
    expect(button).to_have_text("Theme: dark")
    expect(body).to_have_css("background-color", dark)
    page.reload()
    expect(button).to_have_text("Theme: dark")  # it is remembered
    expect(body).to_have_css("background-color", dark)
    other = page.context.new_page()
    other.goto(page.url)
    expect(other.locator("#theme")).to_have_text("Theme: dark")
    other.locator("#theme").click()
    expect(button).to_have_text("Theme: system")  # open pages follow


@pytest.mark.parametrize("width", [390, 1280])
def test_nothing_overflows_the_page(page: Any, width: int) -> None:
    page.set_viewport_size({"width": width, "height": 844})
    assert page.evaluate("document.documentElement.scrollWidth") <= width
    small = page.locator("button:visible, select:visible").evaluate_all(
        "all => all.filter(e => e.getBoundingClientRect().height < 24).length"
    )
    assert small == 0, "some controls are too small for touch"


def test_keyboard_reaches_everything(page: Any) -> None:
    page.keyboard.press("Tab")
    assert page.evaluate("document.activeElement.className") == "skip"
    page.keyboard.press("Enter")
    page.keyboard.press("Tab")
    reached = set()
    for _ in range(60):
        reached.add(page.evaluate("document.activeElement.tagName"))
        page.keyboard.press("Tab")
    assert {"BUTTON", "SELECT", "INPUT"} <= reached
    named = page.locator("input, select, [role=region], svg[role=img]").evaluate_all(
        "all => all.filter(e => !(e.labels?.length || e.getAttribute('aria-label'))).length"
    )
    assert named == 0, "some controls have no name"
