"""The page of the service in a real browser: all functions, and no external requests.

Needs Playwright's Python package, Chromium and nginx (`apt-get install chromium nginx`).
"""

import json
import os
import re
import shutil
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch

pytest.importorskip("starlette", reason="the extra serve is not installed")

from helpers.browser import OTHER_HOST, chromium, expect
from helpers.nginx import format_plain_proxy, run_nginx
from helpers.page import JOB_MS, cells, check_layout, drop_files, open_step, write_clip
from helpers.raft_clips import network
from helpers.serving import Server, Stuck, quiet_port, serving
from helpers.videos import render_shot, write_file
from vsodpipe import VideoDataset, synthetic
from vsodpipe.io.files import write_bytes
from vsodpipe.io.images import encode_png
from vsodpipe.manifest.source import read_manifest
from vsodpipe.service.senders import Sender

pytestmark = pytest.mark.checkout

HOSTILE = "<img src=x onerror=document.title=1>"
TOKEN = "a-token-for-the-tests"
REFRESH_WITH_ANOTHER_MANIFEST = """async () => {
    const { findManifests } = await import("./static/manifests.js");
    const { state } = await import("./static/state.js");
    const dataset = state.datasets.find(({ name }) => name === "lab");
    const before = findManifests(dataset).isPending;
    window.wasPending = !before && findManifests({ ...dataset, manifests: ["other"] }).isPending;
}"""


@pytest.fixture(scope="module")
def browser() -> Iterator[Any]:
    yield from chromium()


@pytest.fixture(scope="module")
def direct_server(flow_once: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """A server with a token for the tiny data; the name of one video contains markup."""
    folder = tmp_path_factory.mktemp("page")
    root = Path(shutil.copytree(flow_once, folder / "datasets"))
    (root / "TINY_train" / "cube").rename(root / "TINY_train" / HOSTILE)
    run = folder / "runs" / "mine"
    for frame in (root / "TINY_train" / "ball" / "GT").iterdir():
        shutil.copytree(frame.parent, run / "maps" / "TINY_train" / "ball", dirs_exist_ok=True)
    (run / "maps" / "TINY_train" / "ball" / "00003.png").unlink()
    note = {"model": HOSTILE, "stages": ["debug"]}
    write_bytes(run / "run.json", json.dumps(note).encode())
    total = {"jf": 0.8124, "videos": 2}
    about = {"total": total, "protocol": {"headline": ["jf"]}}
    scored = {"methods": {"mine": {"datasets": {"TINY_test": about}}}}
    write_bytes(run / "scores.json", json.dumps(scored).encode())
    write_bytes(run / "report.html", b"<!doctype html><title>report</title>")
    log = folder / "serve.log"
    with serving(root, log=log, VSODPIPE_TOKEN=TOKEN) as started:
        yield started


@pytest.fixture(scope="module")
def server(direct_server: Server) -> Iterator[Server]:
    """That server under a path prefix of a plain nginx, where any absolute URL would fail."""
    port = quiet_port()
    with run_nginx(direct_server.log.parent, format_plain_proxy(port, direct_server.url), port):
        yield replace(direct_server, url=f"http://127.0.0.1:{port}/lab")


@pytest.fixture(scope="module")
def context(browser: Any, server: Server) -> Iterator[Any]:
    """A browser that is logged in with the token."""
    made = browser.new_context(viewport={"width": 1280, "height": 800}, color_scheme="light")
    page = made.new_page()
    page.goto(f"{server.url}/")
    assert not page.locator("#steps").is_visible(), "data are shown without the token"
    page.get_by_label("Token").fill("wrong")
    page.get_by_role("button", name="Log in").click()
    page.get_by_text("wrong token").wait_for()
    page.get_by_label("Token").fill(TOKEN)
    page.get_by_role("button", name="Log in").click()
    page.locator("#steps li").first.wait_for()
    page.close()
    yield made
    made.close()


@pytest.fixture
def page(context: Any, server: Server) -> Iterator[Any]:
    """The page. At the end, there must be no errors or external requests."""
    faults: list[str] = []
    requests: list[str] = []
    shown = context.new_page()
    shown.on("console", lambda message: faults.append(message.text))
    shown.on("pageerror", lambda error: faults.append(str(error)))
    shown.on("request", lambda request: requests.append(request.url))
    shown.goto(f"{server.url}/")
    shown.locator("#steps li").first.wait_for()
    yield shown
    # the browser reports every refused request
    assert [fault for fault in faults if not re.search("status of 40[04]", fault)] == []
    assert {url for url in requests if not url.startswith((f"{server.url}/", "data:,"))} == set()
    assert not [url for url in requests if TOKEN in url], "the token is in a URL"
    assert shown.title() == "vsodpipe", "a name was run as a script"
    shown.close()


def run_copied_code(page: Any, server: Server, printed: str) -> str:
    """Run what Copy code gives, and return the output of `print(printed)` after it."""
    page.context.grant_permissions(["clipboard-read", "clipboard-write"])
    page.get_by_role("button", name="Copy code").click()
    program = page.evaluate("navigator.clipboard.readText()") + f"\nprint({printed})"
    login = {"VSODPIPE_SERVER": server.url, "VSODPIPE_TOKEN": TOKEN}
    streamed = subprocess.run(
        [sys.executable, "-c", program], env=os.environ | login, capture_output=True, text=True
    )
    assert streamed.returncode == 0, streamed.stderr
    return streamed.stdout.strip()


def test_datasets_and_runs_are_listed(page: Any) -> None:
    page.get_by_label("Dataset", exact=True).first.select_option("TINY_train")
    facts = page.locator(".facts dd")
    expect(facts).to_have_text(["2 videos, 9 frames, 9 with a mask", "dis", "none", "none"])
    open_step(page, "Prepare")
    expect(page.get_by_label("Flow engine")).to_have_value("dis")
    expect(page.get_by_label("Flow engine")).to_be_disabled()
    share = page.get_by_label("Videos for validation")
    expect(share).to_have_value("0.2")
    expect(share).to_be_enabled()
    page.evaluate("location.hash = '#prepare/TINY_test'")
    expect(share).to_have_text("None: held out")
    open_step(page, "Train")
    networks = page.locator("#network option").all_inner_texts()
    assert networks[0].startswith("dbsnet: ") and all(": " in text for text in networks)
    expect(page.locator("#epochs")).to_have_attribute("placeholder", "as in the recipe")
    run, model, stages, _, size, scores, report = cells(page, "runs", 0)
    assert re.fullmatch(r"[1-9][\d.]* k?B", size)
    assert (run, model, stages, report) == ("mine unfinished", HOSTILE, "debug", "report.html")
    assert scores.split()[:3] == ["TINY_test", "J&F", "0.812"]
    assert "cannot be checked: maps or manifest are gone" in scores


def test_viewer(page: Any, server: Server) -> None:
    page.goto(f"{server.url}/#dataset/TINY_train")
    video = page.get_by_role("combobox", name="Video")
    expect(video).to_have_value(HOSTILE)
    video.select_option("ball")
    images = page.locator("#viewer figure")
    expect(images).to_have_count(4)
    captions = ["frame", "flow", "mask", "saliency map of mine"]
    expect(images.locator("figcaption")).to_have_text(captions)
    for image in images.locator("img").all():
        expect(image).not_to_have_js_property("naturalWidth", 0)
    page.get_by_role("region", name="viewer: arrow keys").focus()
    page.keyboard.press("ArrowRight")
    page.keyboard.press("ArrowRight")
    expect(page.locator("#viewer output")).to_have_text("frame 00002, 3 of 5")
    source = "/lab/data/TINY_train/ball/RGB/00002.jpg"
    expect(images.locator("img").first).to_have_attribute("src", source)
    slider = page.get_by_role("slider", name="frame")
    slider.focus()
    page.keyboard.press("ArrowRight")
    expect(slider).to_have_attribute("aria-valuetext", "frame 00003, 4 of 5")
    assert images.locator("img").last.get_attribute("src") is None, (
        "an image is shown for a missing map"
    )
    page.keyboard.press("End")
    page.keyboard.press("ArrowRight")
    expect(page.locator("#viewer output")).to_have_text("frame 00004, 5 of 5")
    page.get_by_role("button", name="Play").click()
    expect(page.locator("#viewer output")).not_to_have_text("frame 00004, 5 of 5")


def test_closeup(page: Any, server: Server) -> None:
    page.goto(f"{server.url}/#dataset/TINY_train")
    page.get_by_role("button", name="enlarge the frame").click()
    large = page.locator("#closeup .large img")
    expect(page.locator("#closeup h2")).to_have_text(HOSTILE)
    page.keyboard.press("ArrowDown")
    expect(page.locator("#closeup h2")).to_have_text("ball")
    for key in ("ArrowRight", "ArrowRight", "ArrowRight", "ArrowLeft"):
        page.keyboard.press(key)
    expect(large).to_have_attribute("src", re.compile(r"overlay\?video=ball&frame=00002"))
    page.keyboard.press("m")
    expect(large).to_have_attribute("src", "/lab/data/TINY_train/ball/RGB/00002.jpg")
    page.get_by_role("button", name="enlarge the mask").click()
    expect(large).to_have_attribute("alt", "mask")
    expect(large).not_to_have_js_property("naturalWidth", 0)
    for width in (390, 1280):
        page.set_viewport_size({"width": width, "height": 800})
        expect(large).to_be_in_viewport(ratio=0.99)
        assert large.bounding_box()["width"] > 0.7 * width
        check_layout(page, width)
    large.click()
    assert large.bounding_box()["width"] > 2 * 1280
    page.keyboard.press("Escape")
    expect(page.locator("#viewer output")).to_have_text("frame 00002, 3 of 5")
    page.keyboard.press("ArrowRight")
    expect(page.locator("#viewer output")).to_have_text("frame 00003, 4 of 5")


def test_thumbnails_and_removing_a_video(page: Any, server: Server) -> None:
    sources = server.log.parent / "datasets/.sources/zoo"
    names = [*(f"{letter} #1" for letter in "abcdefghijk"), "zebra & co"]
    for seed, name in enumerate(names):
        write_clip(sources / f"videos/{name}.mp4", seed, masks=sources / "masks" / name)
    page.goto(f"{server.url}/#prepare/zoo")
    page.reload()
    page.get_by_label("Frame size").select_option("native")
    page.get_by_role("button", name="Prepare").click()
    page.get_by_role("link", name="Next: look").click(timeout=JOB_MS)
    thumbnails = page.locator(".thumbnail img")
    expect(thumbnails).to_have_count(12, timeout=JOB_MS)
    expect(page.locator("#kept")).to_contain_text("12 of 12")
    expect(page.get_by_role("radio", name="videos")).to_be_checked()
    expect(page.locator(".stats-side")).to_have_count(12)
    expect(thumbnails.first).to_have_js_property("naturalWidth", 160)
    assert thumbnails.last.get_attribute("src") is None, "it is loaded before it is in view"
    thumbnails.last.click()
    expect(thumbnails.last).to_have_js_property("naturalWidth", 160)
    expect(page.get_by_role("dialog", name="zebra & co")).to_be_visible()
    page.keyboard.press("Escape")
    sides = page.locator(".stats-side").all_inner_texts()

    open_step(page, "Videos")
    remove = page.get_by_role("button", name="remove a #1.mp4")
    with page.expect_event("dialog") as asked:
        remove.evaluate("button => button.click()")
    assert "8 masks" in asked.value.message and "zoo-split.json loses" in asked.value.message
    asked.value.dismiss()
    page.once("dialog", lambda dialog: dialog.accept())
    remove.click()  # which is only possible if the first click has done nothing
    expect(remove).to_have_count(0, timeout=JOB_MS)
    assert not list(sources.glob("*/a #1*"))
    open_step(page, "Dataset")
    expect(page.locator("#statistics td:first-child")).to_have_text(names[1:])
    expect(page.locator(".stats-side")).to_have_text(sides[1:])
    training = VideoDataset(server.log.parent / "manifests/zoo-split.json", "train")
    assert len(training.videos) == sides[1:].count("train")


def test_from_videos_to_a_report_by_clicks(page: Any, server: Server, tmp_path: Path) -> None:
    for seed, name in enumerate(("cat", "dög #2")):
        write_clip(tmp_path / f"{name}.mp4", seed, masks=tmp_path / "masks" / name)
    (tmp_path / "broken.mp4").write_bytes(b"no video")
    drop_files(page, "#source-drop", sorted(tmp_path.glob("*.mp4")))
    expect(page.locator("#source-faults")).to_contain_text("broken.mp4: not a known video")
    page.get_by_label("Choose a folder").set_input_files(tmp_path / "masks")
    expect(page.locator("#sources td:nth-child(4)")).to_have_text(["8", "8"])

    page.get_by_role("link", name="Next: prepare").click()
    page.get_by_label("Frame size").select_option("native")
    expect(page.locator("#estimate")).to_contain_text("16 frames")
    page.get_by_role("button", name="Prepare").click()
    page.get_by_role("link", name="Next: look").click(timeout=JOB_MS)
    expect(page.locator("#viewer figcaption")).to_have_text(["frame", "flow", "mask"])
    for image in page.locator("#viewer img").all():
        expect(image).to_have_js_property("naturalWidth", 96)
    expect(page.locator("#statistics table")).to_contain_text("dög #2", timeout=JOB_MS)

    assert run_copied_code(page, server, "*batch['flow'].shape") == "2 4 3 64 96"
    page.get_by_role("button", name="Copy URL").click()
    copied = page.evaluate("navigator.clipboard.readText()")
    assert copied == f"{server.url}/manifests/clips-split.json"

    page.get_by_role("link", name="Next: train").click()
    expect(page.get_by_label("Manifest")).to_have_value("clips-split.json")
    page.get_by_label("Recipe").select_option("debug")
    page.get_by_role("button", name="Train").click()
    expect(page.locator("#curves .latest")).to_have_count(2, timeout=JOB_MS)
    page.get_by_role("button", name="Evaluate").click(timeout=JOB_MS)
    with page.expect_popup(timeout=JOB_MS) as report:
        page.get_by_role("link", name="Open the report").click(timeout=JOB_MS)
    expect(report.value.locator("body")).to_contain_text("clips_val")
    report.value.close()
    expect(page.locator("#run .scores")).to_contain_text("J&F")
    page.get_by_role("link", name="Jobs").click()
    assert str(server.log.parent) not in page.locator("#past").text_content()


def test_from_an_upload_over_a_dragged_selection_to_training(page, server, tmp_path) -> None:
    names = ["dark", *(f"clip{seed}" for seed in range(1, 5))]
    for seed, name in enumerate(names):
        clip = synthetic.make_clip(seed + 10, 8, size=(64, 96))
        frames = clip.img // (8 if name == "dark" else 1)
        frames[3] //= 8 if name == "clip1" else 1
        write_file(tmp_path / f"{name}.mp4", frames)
        for number, mask in enumerate(clip.gt):
            file = tmp_path / "masks" / name / f"{number:05d}.png"
            write_bytes(file, encode_png((mask > 0) * np.uint8(255)))
    held = []
    page.route("**/api/uploads/*", lambda route: held.append(route), times=1)
    page.get_by_label("Name of the new dataset").fill("lab")
    with page.expect_request("**/api/uploads/*"):
        drop_files(page, "#source-drop", sorted(tmp_path.glob("*.mp4")))
    page.get_by_label("Choose a folder").set_input_files(tmp_path / "masks")
    open_step(page, "Prepare")
    prepare = page.get_by_role("button", name="Prepare")
    expect(page.locator("#unsent")).to_contain_text("Still sending 6 files")
    expect(prepare).to_be_disabled()
    onlooker = page.context.new_page()
    onlooker.goto(page.url)
    expect(onlooker.locator("#unsent")).to_contain_text("The upload of clip1.mp4 is at 0 B")
    onlooker.close()
    held[0].continue_()
    expect(page.get_by_label("Frame size")).to_have_value(re.compile("256x448|384x640"))
    expect(page.locator("#size :checked")).to_have_text(re.compile("256 × 448|384 × 640"))
    page.get_by_label("Frame size").select_option("native")
    prepare.click(timeout=JOB_MS)
    page.get_by_role("link", name="Next: look").click(timeout=JOB_MS)

    kept = page.locator("#kept")
    expect(kept).to_have_text("5 of 5 videos stay 40 of 40 frames stay", timeout=JOB_MS)
    where = page.get_by_label("Keep the frames where")
    where.fill("brigtness > 1")
    expect(page.locator("#where-fault")).to_contain_text("Did you mean brightness?")
    expect(page.get_by_role("button", name="Save")).to_be_disabled()
    where.fill("brightness >= 0")
    expect(page.get_by_role("button", name="Save")).to_be_enabled()
    open_step(page, "Train")
    expect(page.locator("#train-data")).to_contain_text("frames")
    expect(page.locator("#train-note")).not_to_contain_text("is not in this manifest")
    open_step(page, "Dataset")
    where.fill("frame > 0 or video == 'clip2'")
    expect(kept).to_contain_text("36 of 40 frames")
    expect(page.get_by_role("radio", name="frames")).to_be_checked()  # as there are few videos
    for start in (0.9, 0.25):  # the second range replaces the first
        box = page.locator("[data-operand=brightness] svg").bounding_box()
        page.mouse.move(box["x"] + start * box["width"], box["y"] + 10)
        page.mouse.down()
        page.mouse.move(box["x"] + box["width"] + 5, box["y"] + 10, steps=3)
        page.mouse.up()
    expect(kept).to_have_text("4 of 5 videos stay 28 of 40 frames stay")
    expect(where).to_have_value(re.compile(r"^\(frame .*'\) and brightness >= [\d.]+$"))

    row = page.locator("#statistics tr[data-video=clip1]")
    expect(row).to_contain_text("6 of 8")
    plot = row.locator("svg")
    plot.click(position={"x": plot.bounding_box()["width"] * 3 / 7, "y": 10})
    expect(page.locator("#viewer output")).to_have_text("frame 00003, 4 of 8")
    expect(page.get_by_role("combobox", name="Video")).to_have_value("clip1")
    expect(page.locator("#viewer .notes")).to_contain_text("not selected")
    page.get_by_label("Mask over frame").check()
    frame = page.locator("#viewer img").first
    expect(frame).to_have_attribute("src", re.compile(r"overlay\?video=clip1&frame=00003"))
    expect(frame).to_have_js_property("complete", True)
    expect(frame).to_have_js_property("naturalWidth", 96)
    for width in (390, 1280):
        page.set_viewport_size({"width": width, "height": 800})
        check_layout(page, width)

    expect(page.locator(".streaming")).to_contain_text("The filter is not in this code yet")
    open_step(page, "Train")
    expect(page.locator("#train-note")).to_contain_text("is not in this manifest")
    open_step(page, "Dataset")
    page.get_by_label("For validation", exact=True).select_option("0.3")
    page.get_by_role("button", name="Save").click()
    expect(page.locator("#saved")).to_contain_text("--hold-out=0.3")
    expect(page.get_by_role("link", name="Train on it")).to_be_visible(timeout=JOB_MS)
    page.evaluate(REFRESH_WITH_ANOTHER_MANIFEST)
    assert page.evaluate("window.wasPending") is False, "the code vanishes while it is reloaded"
    expect(page.locator("#statistics tr[data-video=dark]")).to_contain_text("left out")
    sides = dict(cells(page, "statistics", number)[:2] for number in range(5))
    assert set(sides.values()) == {"train", "held out", "left out"}
    rejected = {("clip1", 0), ("clip1", 3), ("clip3", 0), ("clip4", 0)}
    training = [name for name in names if sides[name] == "train"]
    shown = {(name, number) for name in training for number in range(8)} - rejected
    streamed = run_copied_code(page, server, "len(data), *data.videos")
    assert streamed.split() == [str(len(shown)), *(f"lab_train/{name}" for name in training)]

    page.get_by_role("link", name="Train on it").click()
    expect(page.get_by_label("Manifest")).to_have_value("lab-selection.json")
    expect(page.locator("#train-data")).to_contain_text(f"{len(shown)} frames. lab_val")
    page.get_by_label("Recipe").select_option("debug")
    page.get_by_role("button", name="Train").click()
    expect(page.get_by_role("button", name="Evaluate")).to_be_visible(timeout=JOB_MS)
    run = server.log.parent / "runs" / "dbsnet-lab-selection"
    assert list_trained_frames(run) == shown


def list_trained_frames(run: Path) -> set[tuple[str, int]]:
    """Return the frames of all samples of a run, from the manifest that it has recorded."""
    record = json.loads((run / "run.json").read_text(encoding="utf-8"))
    source = read_manifest(record["manifest"])
    assert source.sha256() == record["manifest_sha256"]
    samples = VideoDataset.from_recipe("dbsnet", source.file, "train", stage="debug")
    assert samples.videos == [f"lab_train/{v}" for v in record["trained_on"]["debug"]["lab_train"]]
    (reader,) = samples.readers
    return {(reader.videos[v], int(reader.frames(v)[frame])) for _, v, frame in samples.anchors}


def test_take_the_proposed_size_of_the_flow(page: Any, server: Server, tmp_path: Path) -> None:
    torch.save(network("raft_small").state_dict(), server.log.parent / "runs/raft.pth")

    def add_weights(route: Any) -> None:  # the default ones would be downloaded
        job = route.request.post_data_json
        if job["kind"] == "pack":
            job["arguments"] |= {"weights": "raft.pth", "updates": 1}
        route.continue_(post_data=json.dumps(job))

    page.route("**/api/jobs", add_weights)
    frames = np.tile(synthetic.make_clip(0, 4, size=(64, 96)).img, (1, 1, 16, 1))
    page.get_by_label("Name of the new dataset").fill("wide")
    drop_files(page, "#source-drop", [write_file(tmp_path / "wide.mp4", frames)])
    page.get_by_role("link", name="Next: prepare").click()
    page.get_by_label("Frame size").select_option("384")
    page.get_by_label("Flow engine").select_option("raft_small")
    page.get_by_role("button", name="Use 960 px").click(timeout=JOB_MS)
    expect(page.locator("#estimate")).to_contain_text("computed at 960 px", timeout=JOB_MS)
    with page.expect_request("**/api/jobs") as sent:
        page.get_by_role("button", name="Prepare").click()
    assert sent.value.post_data_json["arguments"]["max_side"] == 960
    page.get_by_role("link", name="Next: look").wait_for(timeout=JOB_MS)


def drop_video(page: Any, file: Path) -> Any:
    """Drop a new video on the view Predict; return its card once the result plays."""
    page.get_by_role("link", name="Predict").click()
    drop_files(page, "#drop", [write_clip(file)])
    result = page.locator("#results article").filter(has_text=file.name)
    expect(result.locator("video")).to_be_visible(timeout=JOB_MS)
    return result


def test_drop_two_videos_and_open_the_first_link(page: Any, server: Server, tmp_path: Path) -> None:
    result = drop_video(page, tmp_path / "surf.mp4")
    result.get_by_role("button", name="Cut-out").click()
    expect(result.locator("video")).to_have_attribute("src", re.compile(r"surf\.cutout.*webm$"))
    expect(result.locator("video")).to_have_js_property("readyState", 4)  # it can play
    expect(result.locator("video")).to_have_js_property("paused", False)
    expect(result.get_by_role("link", name="Cut-out video")).to_have_text("Cut-out video (WebM)")
    with page.expect_download() as download:
        result.get_by_role("link", name="Masks").click()
    with zipfile.ZipFile(download.value.path()) as archive:
        assert len([name for name in archive.namelist() if name.endswith(".png")]) == 8
    drop_video(page, tmp_path / "dog.mp4")
    jobs = server.get("/api/jobs?limit=2").json["jobs"]
    second, first = (f"{server.url}/#job-{job['id']}" for job in jobs)
    onlooker = page.context.new_page()
    onlooker.goto(first)

    page.goto("about:blank")
    page.goto(first)
    player = page.locator("video")  # the only one
    expect(player).to_have_attribute("src", re.compile(r"/surf\.tint"))
    expect(player).to_have_js_property("paused", False)
    expect(page.locator("#drop")).to_be_hidden()
    for width, height in ((1280, 720), (390, 844)):
        page.set_viewport_size({"width": width, "height": height})
        expect(player).to_be_in_viewport(ratio=1)
        expect(page.locator(".take").last).to_be_in_viewport(ratio=1)
    page.goto(second)  # without loading the page again
    expect(player).to_have_attribute("src", re.compile(r"/dog\.tint"))
    page.get_by_role("link", name="All results").click()
    expect(player).to_have_count(2)

    expect(onlooker.locator("video")).to_be_visible()
    page.once("dialog", lambda dialog: dialog.accept())
    result.get_by_role("button", name="Delete").click()
    expect(result).to_have_count(0)
    expect(onlooker.locator("#shared")).to_contain_text("deleted")
    onlooker.close()
    for link in (first, f"{server.url}/#job-999", f"{server.url}/#job-"):
        page.goto(link)
        expect(page.locator("#shared")).to_contain_text("No such result")
        expect(player).to_have_count(0)


def test_an_upload_becomes_a_data_set(page: Any, server: Server, tmp_path: Path) -> None:
    """Its import is a job with progress and a log, which can be started again."""
    page.get_by_role("link", name="Jobs").click()
    page.get_by_label("Archive or video file").set_input_files(write_clip(tmp_path / "surf.mp4"))
    page.get_by_label("Card, such as davis").fill("surf")
    page.get_by_role("button", name="Upload").click()
    row = page.locator("#past tbody tr").filter(has_text="import --own surf")
    expect(row).to_contain_text("done")
    row.get_by_role("button", name="Log").click()
    expect(page.get_by_role("dialog")).to_contain_text("1 video, 8 frames")
    page.keyboard.press("Escape")
    expect(page.get_by_role("dialog")).not_to_be_visible()
    row.get_by_role("button", name="fill in").click()
    expect(page.get_by_role("dialog")).to_contain_text("vsodpipe import")
    assert page.get_by_role("checkbox", name="own").is_checked()
    page.goto(f"{server.url}/#dataset/surf")
    expect(page.locator(".facts")).to_contain_text("1 video, 8 frames, 0 with a mask")


def test_a_job_that_is_refused_and_one_that_is_cancelled(page: Any, server: Server) -> None:
    page.get_by_label("Run a command").select_option("flow")
    page.get_by_label("names").fill("../outside")
    page.get_by_role("button", name="Start").click()
    expect(page.locator("#job .fault")).to_contain_text("inside")
    # otherwise the job might finish first
    held = Stuck(server.log.parent / "datasets/TINY_train/ball/RGB")
    page.get_by_label("names").fill("TINY_train")
    page.get_by_role("button", name="Add another").first.click()
    page.get_by_label("further names").fill("TINY_test")
    page.get_by_label("engine", exact=True).fill("dis")
    page.get_by_role("button", name="Start").click()
    card = page.locator("#open article")
    expect(card).to_contain_text("vsodpipe flow --engine=dis TINY_train TINY_test")
    with page.expect_event("dialog") as asked:
        page.once("dialog", lambda dialog: dialog.accept())
        card.get_by_role("button", name="cancel").click()
    assert "(flow TINY_train and 1 more)?" in asked.value.message
    row = page.locator("#past tbody tr").first
    expect(row).to_contain_text("cancelled")
    held.release()


def test_theme(page: Any) -> None:
    def paper() -> str:
        colour: str = page.evaluate("getComputedStyle(document.body).backgroundColor")
        return colour

    light = paper()
    page.emulate_media(color_scheme="dark")
    assert paper() != light, "the page ignores the theme of the system"
    page.locator("#theme").click()
    expect(page.locator("#theme")).to_have_text("Theme: light")
    assert paper() == light
    page.locator("#theme").click()
    page.locator("#theme").click()


@pytest.mark.parametrize("width", [390, 1280])
def test_nothing_overflows_the_page(page: Any, server: Server, width: int) -> None:
    page.set_viewport_size({"width": width, "height": 844})
    for view in ("videos", "prepare", "dataset", "train", "predict", "jobs"):
        page.goto(f"{server.url}/#{view}/TINY_train")
        expect(page.locator(f"#step-{view}, #view-{view}")).to_be_visible()
        expect(page.locator("main section:visible")).to_have_count(1)
        check_layout(page, width)
    page.get_by_label("Run a command").select_option("pack")
    page.locator("#job summary").click()
    check_layout(page, width)


def test_the_policy_holds(server: Server) -> None:
    head = server.get("/").headers
    assert "default-src 'self'" in head["content-security-policy"]
    assert "unsafe" not in head["content-security-policy"]
    report = server.get("/runs/mine/report.html")
    assert report.status == 200 and "sandbox" in report.headers["content-security-policy"]
    assert replace(server, headers={}).get("/runs/mine/report.html").status == 401
    assert server.get("/static/page.html").status == server.get("/static/app.py").status == 404
    assert server.get("/static/page.js").status == server.get("/static/report.css").status == 200


@pytest.mark.parametrize("is_proxied", [False, True])
def test_login_upload_and_copies_over_plain_http(
    browser, direct_server, server, is_proxied, vsodpipe, tmp_path, monkeypatch
) -> None:
    """At another name than localhost, the browser does not say that a request is the page's own."""
    url = (server if is_proxied else direct_server).url
    name = f"plain{int(is_proxied)}"
    write_file(video := tmp_path / f"{name}.mp4", render_shot(0, 3))
    with open(video, "ab") as file:  # padding, beyond the limit of nginx
        file.write((5 * 10**6 + 8).to_bytes(4, "big") + b"free" + bytes(5 * 10**6))
    monkeypatch.setenv("VSODPIPE_TOKEN", TOKEN)
    words = ("pack", str(video), "--engine", "dis", "--size", "32", "--out", f"sent-{name}.zarr")
    assert vsodpipe(*words, "--server", url)[0] == 0

    with browser.new_context() as context:
        page = context.new_page()
        page.goto(url.replace("127.0.0.1", OTHER_HOST) + "/#videos")
        page.get_by_label("Token").fill(TOKEN)
        page.get_by_role("button", name="Log in").click()
        page.get_by_label("Name of the new dataset").fill(name)
        page.get_by_label("Choose files").set_input_files(video)
        page.get_by_role("link", name="Next: prepare").wait_for(timeout=JOB_MS)
        uploaded = server.log.parent / f"datasets/.sources/{name}/videos/{name}.mp4"
        assert uploaded.read_bytes() == video.read_bytes()
        assert [cookie["path"] for cookie in context.cookies()] == ["/lab" if is_proxied else "/"]

        page.get_by_role("link", name="Jobs").click()
        sender = Sender.describe_this_user().name
        assert cells(page, "past", 0)[1] == sender
        page.get_by_text("Files sent with").click()
        row = cells(page, "copy-list", 0)
        assert [row[n] for n in (1, 4, 6)] == [sender, "5.0 MB", f"sent-{name}.zarr"]
        page.on("dialog", lambda dialog: dialog.accept())
        page.get_by_role("button", name="delete the copies").click()
        expect(page.locator("#copy-list")).to_have_text("There are none.")
