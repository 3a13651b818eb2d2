"""The steps Videos, Prepare and Dataset and the form Import, in a real browser."""

import json
import re
from pathlib import Path

import pytest

pytest.importorskip("starlette", reason="the extra serve is not installed")

from helpers.browser import chromium, expect
from helpers.page import JOB_MS, check_layout, drop_files, open_step, sign_in, write_clip
from helpers.serving import serving
from helpers.uploading import make_export, make_masks, make_video, make_zip
from vsodpipe.io.files import write_bytes

pytestmark = pytest.mark.checkout


@pytest.fixture(scope="module")
def browser():
    yield from chromium()


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    home = tmp_path_factory.mktemp("uploads")
    (home / "datasets").mkdir()
    with serving(home / "datasets", log=home / "log") as started:
        yield started


@pytest.fixture
def open_page(browser, server, tmp_path, monkeypatch):
    """Return a function that opens the page in a new browser. No script of it may fail."""
    monkeypatch.chdir(tmp_path)
    contexts, faults = [], []

    def open_page():
        contexts.append(browser.new_context(viewport={"width": 1280, "height": 800}))
        page = contexts[-1].new_page()
        page.on("pageerror", lambda error: faults.append(str(error)))
        sign_in(page, server)
        return page

    yield open_page
    for context in contexts:
        context.close()
    assert faults == []


@pytest.fixture
def page(open_page):
    return open_page()


def drop(page, files, dataset=None):
    """Drop `files`, name -> content, in the step Videos; with a name, for a new dataset."""
    if dataset:
        page.evaluate("location.hash = '#videos'")
        page.get_by_label("Name of the new dataset").fill(dataset)
    for name, content in files.items():
        write_bytes(Path(name), content)
    drop_files(page, "#source-drop", list(map(Path, files)))


def expect_rows(page, *rows):
    """Expect the name, the frames and the masks of each uploaded video."""
    table = page.get_by_role("region", name="Uploaded videos")
    shown = table.locator("tbody :is(th, td:nth-child(3), td:nth-child(4))")
    expect(shown).to_have_text([text for row in rows for text in row])


def answer_dialog(page, action, *, accept):
    """Answer the question that `action` brings up, and return its text."""
    page.once("dialog", lambda dialog: dialog.accept() if accept else dialog.dismiss())
    with page.expect_event("dialog", timeout=JOB_MS) as asked:
        action()
    return asked.value.message


def prepare(page):
    open_step(page, "Prepare")
    if page.get_by_label("Frame size").is_enabled():
        page.get_by_label("Frame size").select_option("native")
    with page.expect_response(lambda answer: '"stats"' in (answer.request.post_data or "")):
        page.get_by_role("button", name="Prepare").click()
    expect(page.locator("#preparation .tag:not(.done)")).to_have_count(0, timeout=JOB_MS)
    page.get_by_role("link", name="Next: look").wait_for(timeout=JOB_MS)


def test_a_dropped_folder(page, tmp_path):
    for seed, name in enumerate(("cat", "motocross-jump")):
        write_clip(tmp_path / f"shoot/{name}.mp4", seed, masks=tmp_path / "shoot/masks" / name)
    (tmp_path / "shoot/masks/motocross-jump/00007.png").unlink()
    page.get_by_label("Name of the new dataset").fill("folder")
    box = page.locator("#source-drop").bounding_box()
    # Only a drag of the browser itself gives the page the entries of a folder.
    session = page.context.new_cdp_session(page)
    data = {"items": [], "files": [str(tmp_path / "shoot")], "dragOperationsMask": 1}
    for kind in ("dragEnter", "dragOver", "drop"):
        event = {"type": kind, "x": box["x"] + 20, "y": box["y"] + 20, "data": data}
        session.send("Input.dispatchDragEvent", event)
    expect_rows(page, ("cat.mp4", "8", "8"), ("motocross-jump.mp4", "8", "7"))
    prepare(page)
    open_step(page, "Dataset")
    expect(page.locator(".facts")).to_contain_text("2 videos, 16 frames, 15 with a mask")
    expect(page.locator(".stats-side")).to_have_count(2)
    page.get_by_label("Keep the frames where").fill("frame > 1")
    expect(page.locator("#statistics")).to_contain_text("6 of 8")
    table = page.locator("#statistics .stats-scroll")
    assert table.evaluate("table => table.scrollWidth <= table.clientWidth")


def test_masks_are_replaced_when_asked_and_can_be_removed(page, server):
    files = {"swan.zip": make_masks(""), "swan.mp4": make_video(0), "kite.mp4": make_video(1, 5)}
    drop(page, files, "birds")
    expect_rows(page, ("kite.mp4", "5", "none"), ("swan.mp4", "4", "4"))
    prepare(page)
    expect(page.get_by_label("Videos for validation")).to_have_text("None: one video with masks")

    open_step(page, "Videos")
    corrections = {"swan.zip": make_masks("", range(1, 5), left=30)}
    question = answer_dialog(page, lambda: drop(page, corrections), accept=False)
    assert "would replace the uploaded swan/00001.png" in question and "request" not in question
    expect(page.locator("#source-faults")).to_contain_text("would replace")
    expect_rows(page, ("kite.mp4", "5", "none"), ("swan.mp4", "4", "4"))
    answer_dialog(page, lambda: drop(page, corrections), accept=True)
    expect_rows(page, ("kite.mp4", "5", "none"), ("swan.mp4", "4", "not paired"))
    expect(page.locator("#outdated")).to_contain_text("changed: swan (gt)")
    for width in (390, 1280):
        page.set_viewport_size({"width": width, "height": 800})
        check_layout(page, width)

    open_step(page, "Prepare")
    page.get_by_role("button", name="Prepare").click()
    fault = page.locator("#preparation .fault")
    expect(fault).to_contain_text("In the step Videos, remove these masks", timeout=JOB_MS)
    expect(fault).not_to_contain_text(re.compile("--|datasets/"))
    open_step(page, "Videos")
    remove = page.get_by_role("button", name="remove the masks of swan.mp4")
    assert "5 uploaded files" in answer_dialog(page, remove.click, accept=True)
    expect(remove).to_have_count(0, timeout=JOB_MS)
    prepare(page)
    open_step(page, "Dataset")
    expect(page.locator(".facts")).to_contain_text("2 videos, 9 frames, 0 with a mask")


def test_the_page_asks_which_export_counts(page):
    long_name = "bear_in_the_zoo_of_the_city_on_a_cloudy_day_in_january_take_2"
    drop(page, {f"{long_name}.mp4": make_video(0), "camel.mp4": make_video(1, 5)}, "zoo")
    drop(page, {"labels.json": make_export(long_name, "camel")})
    exports = page.get_by_role("region", name="Exports").locator("tbody th")
    expect(exports).to_have_text(["labels.json"])
    table = page.get_by_role("region", name="Uploaded videos")
    assert table.evaluate("table => table.scrollWidth <= table.clientWidth")

    drop(page, {"labels (1).json": make_export(long_name, left=30, frames=4)})
    keep = page.get_by_role("button", name="keep labels (1).json")
    expect(keep).to_be_visible()
    expect(page.get_by_role("link", name="Next: prepare")).to_have_count(0)
    question = answer_dialog(page, keep.click, accept=True)
    assert "Remove labels.json" in question and "camel loses all its labels" in question
    expect(exports).to_have_text(["labels (1).json"])
    expect_rows(
        page, (f"{long_name}.mp4", "4", "4 from labels (1).json"), ("camel.mp4", "5", "none")
    )
    answer_dialog(page, page.get_by_role("button", name="remove labels (1)").click, accept=True)
    expect_rows(page, (f"{long_name}.mp4", "4", "none"), ("camel.mp4", "5", "none"))


def test_two_pages_agree_and_keep_each_others_selections(open_page, server):
    ann, bob = open_page(), open_page()
    drop(ann, {f"a{n}.mp4": make_video(n, 3 + n) for n in range(2)}, "anns")
    expect_rows(ann, ("a0.mp4", "3", "none"), ("a1.mp4", "4", "none"))
    bob.evaluate("location.hash = '#videos/anns'")
    drop(ann, {"a2.mp4": make_video(2, 5)})
    expect_rows(bob, ("a0.mp4", "3", "none"), ("a1.mp4", "4", "none"), ("a2.mp4", "5", "none"))
    prepare(ann)
    prepare(bob)
    expect(bob.locator("#preparation .warning").first).to_contain_text("anns.zarr belongs to")
    open_step(bob, "Dataset")
    expect(bob.locator(".facts")).to_contain_text("3 videos, 12 frames")
    open_step(ann, "Videos")
    answer_dialog(ann, ann.get_by_role("button", name="remove a0.mp4").click, accept=True)
    expect(bob.locator(".facts")).to_contain_text("2 videos, 9 frames", timeout=JOB_MS)
    expect(bob.locator("#steps")).to_contain_text("9 frames")

    open_step(ann, "Dataset")
    expect(ann.locator("#kept")).to_contain_text("9 of 9")
    ann.get_by_label("Name", exact=True).fill("good")
    ann.get_by_role("button", name="Save").click()
    ann.get_by_role("link", name="Train on it").wait_for(timeout=JOB_MS)
    saved = server.get("/manifests/good.json").body
    drop(bob, {"b.mp4": make_video(3)}, "bobs")
    expect_rows(bob, ("b.mp4", "4", "none"))
    prepare(bob)
    ann.get_by_label("Dataset", exact=True).first.select_option("bobs")
    expect(ann.get_by_label("Name", exact=True)).to_have_value("bobs-selection")
    ann.get_by_label("Keep the frames where").fill("frame > 0")
    ann.get_by_label("Name", exact=True).fill("good")
    save = ann.get_by_role("button", name="Save")
    assert "a selection of anns" in answer_dialog(ann, save.click, accept=False)
    expect(ann.locator("#save-fault")).to_contain_text("good.json: already holds")
    assert server.get("/manifests/good.json").body == saved
    answer_dialog(ann, save.click, accept=True)
    ann.get_by_role("link", name="Train on it").wait_for(timeout=JOB_MS)
    assert b"bobs" in server.get("/manifests/good.json").body


def test_a_preparation_keeps_its_settings_and_shows_its_true_state(page, server):
    files = {f"v{n}.mp4": make_video(n) for n in range(2)}
    drop(page, files | {f"v{n}.zip": make_masks("") for n in range(2)}, "again")
    page.get_by_role("link", name="Next: prepare").click()
    choices = {"Frame size": "256", "Compression": "lossless", "Videos for validation": "0.3"}
    for label, value in choices.items():
        page.get_by_label(label).select_option(value)
    failed = server.wait(server.submit("stats", names=["absent"])["id"])

    def follow_failed_job(route):  # which cancels the whole preparation
        job = route.request.post_data_json
        route.continue_(post_data=json.dumps({"after": failed["id"], **job}))

    page.route("**/api/jobs", follow_failed_job)
    page.get_by_role("button", name="Prepare").click()
    expect(page.locator("#preparation .tag")).to_have_text(["cancelled"] * 3)
    page.unroute("**/api/jobs")
    page.reload()
    for label, value in choices.items():
        expect(page.get_by_label(label)).to_have_value(value)
    packs = (job for job in server.get("/api/jobs").json["jobs"] if job["kind"] == "pack")
    pack = next(job for job in packs if "dry_run" not in job["arguments"])
    assert server.wait(server.submit("pack", **pack["arguments"])["id"])["state"] == "done"
    expect(page.locator("#steps")).to_contain_text("8 frames")
    expect(page.locator("#steps")).to_contain_text("not finished")
    expect(page.get_by_role("link", name="Next: look")).to_have_count(0)
    prepare(page)
    page.reload()
    expect(page.locator("#steps")).to_contain_text("store, split")
    expect(page.get_by_label("Videos for validation")).to_have_value("0.3")

    open_step(page, "Videos")
    remove = page.get_by_role("button", name="remove the masks of v0.mp4")
    answer_dialog(page, remove.click, accept=True)
    expect(remove).to_have_count(0, timeout=JOB_MS)
    prepare(page)
    expect(page.locator("#steps")).to_contain_text("store, no split")
    open_step(page, "Dataset")
    expect(page.locator("#store-code")).to_contain_text("again.zarr")


def test_the_import_form_takes_a_drop_and_shows_its_outcome(page, server):
    page.get_by_role("link", name="Jobs").click()
    write_bytes(Path("notes.zip"), make_zip({"notes.pdf": b"text"}))
    drop_files(page, "#import-file", [Path("notes.zip")])
    expect(page.get_by_label("Archive or video file")).to_have_value(re.compile("notes.zip"))
    page.get_by_label("Card, such as davis").fill("surf")
    page.get_by_role("button", name="Upload").click()
    expect(page.locator("#import-job .tag")).to_have_text("failed", timeout=JOB_MS)
    expect(page.locator("#import-job .fault")).not_to_contain_text(re.compile(r"--|\.sources"))
    expect(page.get_by_label("Card, such as davis")).to_have_value("surf")

    write_bytes(Path("surf.mp4"), make_video(0))
    drop_files(page, "#view-jobs", [Path("surf.mp4")])
    expect(page.get_by_label("Archive or video file")).to_have_value(re.compile("surf.mp4"))
    page.get_by_role("button", name="Upload").click()
    link = page.get_by_role("link", name="Open surf")
    expect(page.get_by_label("Card, such as davis")).to_have_value("", timeout=JOB_MS)
    link.click()
    expect(page.locator(".facts")).to_contain_text("1 video, 4 frames")
    assert "clips" not in [each["name"] for each in server.get("/api/sources").json["sources"]]


def test_confirm_repeats_a_job_whose_frames_and_labels_may_have_parted(page, server):
    home = server.log.parent / "datasets"
    write_clip(home / "card/cat.mp4", seed=0, masks=home / "drawn/cat")
    arguments = {"name": "retake", "source": ["card"], "masks": "drawn", "own": True}
    assert server.wait(server.submit("import", **arguments)["id"])["state"] == "done"
    first_frame = (home / "retake/cat/RGB/00000.jpg").read_bytes()
    write_clip(home / "card/cat.mp4", seed=1)
    stopped = server.wait(server.submit("import", **arguments)["id"])

    page.get_by_role("link", name="Jobs").click()
    ended_jobs = page.get_by_role("region", name="Ended jobs")
    button = page.get_by_role("button", name=f"confirm the videos of job {stopped['id']}")
    row = ended_jobs.get_by_role("row").filter(has=button)
    expect(row).to_contain_text("cat has other frames, but the same masks")
    expect(row).not_to_contain_text("--confirm")
    assert (home / "retake/cat/RGB/00000.jpg").read_bytes() == first_frame
    with page.expect_response(
        lambda answer: '"confirm"' in (answer.request.post_data or "")
    ) as sent:
        row.locator(button).click()
    job = server.wait(sent.value.json()["id"])
    assert (job["state"], job["arguments"]["confirm"]) == ("done", ["cat"])
    assert (home / "retake/cat/RGB/00000.jpg").read_bytes() != first_frame


def test_prepare_reads_the_changed_sources_of_a_dataset_without_uploads(page, server):
    home = server.log.parent / "datasets"
    write_clip(home / "field/cat.mp4", masks=home / "painted/cat")
    arguments = {"name": "field", "masks": "painted", "out": "meadow.zarr", "engine": "dis"}
    assert server.wait(server.submit("pack", **arguments)["id"])["state"] == "done"
    (home / "painted/cat/00007.png").unlink()
    page.evaluate("location.hash = '#videos/meadow'")
    page.get_by_role("link", name="Prepare again").click()
    prepare(page)
    expect(page.locator("#outdated")).to_be_empty()
    assert server.get("/api/data/meadow").json["videos"][0]["masks"] == 7
