"""The steps Train and Predict in a real browser, with real jobs."""

import os
import re
import shutil
from pathlib import Path

import pytest

pytest.importorskip("starlette", reason="the extra serve is not installed")

from helpers.browser import chromium, expect
from helpers.page import JOB_MS, check_layout, drop_files, sign_in, write_clip
from helpers.serving import serving

pytestmark = pytest.mark.checkout

SITE_CUSTOMIZE = """
import os, signal, sys, time

def hold(name):
    signal.signal(signal.SIGINT, signal.default_int_handler)
    open({home!r} + "/is_held", "w").close()
    while os.path.exists({home!r} + name):
        time.sleep(0.02)

words = sys.orig_argv[1:4]
if words in (["-m", "vsodpipe", kind] for kind in os.listdir({home!r} + "/hold_start")):
    hold("/hold_start/" + words[2])
if words == ["-m", "vsodpipe", "train"] and os.path.exists({home!r} + "/hold_epoch"):
    from vsodpipe.train import epoch_loop

    save_epoch = epoch_loop.StageTrainer.save_epoch
    epoch_loop.StageTrainer.save_epoch = lambda *args: (save_epoch(*args), hold("/hold_epoch"))
if words == ["-m", "vsodpipe", "predict"] and os.path.exists({home!r} + "/has_downloads"):
    sys.path.append({tests!r})
    import pytest
    from helpers import backbone

    backbone.use(pytest.MonkeyPatch())
"""
"""Lets files in the server's folder hold a job while they exist, or stand in for downloads."""


@pytest.fixture(scope="module")
def browser():
    yield from chromium()


@pytest.fixture(scope="module")
def server(flow_once, tmp_path_factory):
    """A server without downloads. The data has flow images, but no flow vectors."""
    home = tmp_path_factory.mktemp("runs")
    root = Path(shutil.copytree(flow_once, home / "datasets"))
    shutil.copytree(root / "TINY_test", root / "TINY_val")
    shutil.rmtree(root / "TINY_test")
    for name in ("site", "hold_start"):
        (home / name).mkdir()
    program = SITE_CUSTOMIZE.format(home=str(home), tests=str(Path(__file__).parents[1]))
    (home / "site/sitecustomize.py").write_text(program)
    paths = os.pathsep.join(filter(None, [str(home / "site"), os.environ.get("PYTHONPATH")]))
    variables = {"PYTHONPATH": paths, "HF_HOME": str(home / "hub")}
    with serving(root, log=home / "log", HF_HUB_OFFLINE="1", **variables) as started:
        for arguments in ({}, {"names": ["TINY_train"], "name": "alone"}):
            assert started.wait(started.submit("manifest", **arguments)["id"])["state"] == "done"
        yield started


@pytest.fixture
def page(browser, server):
    faults = []
    with browser.new_context(viewport={"width": 1280, "height": 900}) as context:
        context.set_default_timeout(JOB_MS)
        page = context.new_page()
        page.on("pageerror", lambda error: faults.append(str(error)))
        page.on("dialog", lambda dialog: dialog.accept())
        sign_in(page, server)
        yield page
    for file in (*server.log.parent.glob("hold_start/*"), server.log.parent / "hold_epoch"):
        file.unlink(missing_ok=True)
    assert faults == []


def start_training(page, manifest, epochs):
    page.get_by_label("Manifest").select_option(manifest)
    page.get_by_label("Recipe").select_option("debug")
    page.get_by_label("Epochs").fill(str(epochs))
    page.get_by_role("button", name="Train", exact=True).click()


def cancel_when_held(page, server, place):
    wait_until_held(page, server, place)
    page.locator(place).get_by_role("button", name="cancel job").first.click()


def wait_until_held(page, server, place):
    mark = server.log.parent / "is_held"
    while not mark.exists():
        assert not page.locator(f"{place} .tag.failed").count(), page.locator(place).inner_text()
        page.wait_for_timeout(50)
    mark.unlink()


def push_out_jobs(server):
    """Add more jobs than a page loads."""
    (hold := server.log.parent / "hold_start/stats").touch()
    last = first = server.submit("stats", names=["TINY_train"])["id"]
    for _ in range(100):
        last = server.post(
            "/api/jobs", {"kind": "stats", "arguments": {"names": ["TINY_train"]}, "after": last}
        ).json["id"]
    while not (mark := server.log.parent / "is_held").exists():
        server.get("/healthz")
    server.post(f"/api/jobs/{first}/cancel")
    server.wait(last)
    for file in (hold, mark):
        file.unlink()


def predict_clip(page, file):
    page.get_by_role("link", name="Predict", exact=True).click()
    drop_files(page, "#drop", [write_clip(file)])
    card = page.locator("#results article").filter(has_text=file.name).first
    expect(card.locator("video")).to_be_visible(timeout=JOB_MS)
    return card


def test_a_run_that_is_cancelled_evaluated_and_continued(page, server, tmp_path):
    home = server.log.parent
    run = page.locator("#run")
    page.goto(f"{server.url}/#train/TINY_train")
    (home / "hold_epoch").touch()
    start_training(page, "tiny.json", epochs=3)
    cancel_when_held(page, server, "#run")
    run.get_by_role("button", name="Continue training").wait_for()
    (home / "hold_epoch").unlink()
    push_out_jobs(server)
    page.reload()
    for place in ("#run h2", "#runs"):
        expect(page.locator(place)).to_contain_text("dbsnet-tiny unfinished")
    expect(run.get_by_role("button", name="Continue training")).to_be_visible()
    validation = run.locator(".chart").last.locator(".dot")
    expect(validation).to_have_count(1)

    (hold := home / "hold_start/test").touch()
    run.get_by_role("button", name="Evaluate").click()
    wait_until_held(page, server, "#run")
    expect(run.locator(".job", has_text="Predict saliency maps")).to_contain_text("running")
    hold.unlink()
    run.get_by_role("link", name="Open the report").wait_for()
    expect(run.locator(".scores")).to_contain_text("J&F")
    expect(run.locator(".warning", has_text="unfinished training")).to_be_visible()
    assert str(home) not in server.get("/runs/dbsnet-tiny/report.html").body.decode()

    page.get_by_role("link", name="Predict", exact=True).click()
    page.get_by_label("Weights").select_option(label="dbsnet-tiny (dbsnet, unfinished)")
    page.reload()
    card = predict_clip(page, tmp_path / "fox.mp4")
    expect(card).to_contain_text("Weights: dbsnet-tiny.")
    expect(card).to_contain_text("unfinished training")

    page.goto(f"{server.url}/#train/TINY_train")
    run.get_by_role("button", name="Continue training").click()
    expect(run.locator("h2")).to_have_text("dbsnet-tiny", timeout=JOB_MS)
    expect(validation).to_have_count(3)
    for width in (390, 1280):
        page.set_viewport_size({"width": width, "height": 900})
        check_layout(page, width)


def test_a_training_takes_a_free_name_and_can_go_on_after_an_early_cancel(page, server):
    run = page.locator("#run")
    page.goto(f"{server.url}/#train")
    (hold := server.log.parent / "hold_start/train").touch()
    rivals = []

    def take_name_first(route):
        if not rivals:
            arguments = route.request.post_data_json["arguments"] | {"set": ["epochs=7"]}
            rivals.append(server.submit("train", **arguments)["id"])
        route.continue_()

    page.route("**/api/jobs", take_name_first)
    start_training(page, "alone.json", epochs=1)
    expect(run.locator("h2")).to_have_text("dbsnet-alone-2 training")
    page.unroute("**/api/jobs")
    wait_until_held(page, server, "#run")
    server.post(f"/api/jobs/{rivals[0]}/cancel")
    server.wait(rivals[0])
    page.reload()
    cancel_when_held(page, server, "#run")
    expect(run.locator("h2")).to_have_text("dbsnet-alone-2 unfinished")
    hold.unlink()
    page.reload()
    run.get_by_role("button", name="Continue training").click()
    expect(run.locator("h2")).to_have_text("dbsnet-alone-2", timeout=JOB_MS)
    expect(run.locator(".chart").last).to_contain_text("this run has no validation")


def test_a_continued_run_shows_no_scores_of_its_old_weights(page, server):
    home = server.log.parent
    run = page.locator("#run")
    (home / "hold_epoch").touch()
    settings = ["epochs=2", "validate.split=none"]
    server.submit(
        "train",
        model="dbsnet",
        manifest="tiny.json",
        stage=["debug"],
        set=settings,
        run="runs/twice",
    )
    page.goto(f"{server.url}/#train/TINY_train")
    page.locator("#runs").get_by_role("button", name="twice").click()
    cancel_when_held(page, server, "#run")
    run.get_by_role("button", name="Continue training").wait_for()
    (home / "hold_epoch").unlink()
    run.get_by_role("button", name="Evaluate").click()
    run.get_by_role("link", name="Open the report").wait_for()
    run.get_by_role("button", name="Continue training").click()
    expect(run.locator("h2")).to_have_text("twice", timeout=JOB_MS)
    for place in (run, page.locator("#runs tr", has_text="twice").first):
        expect(place).to_contain_text("The weights have changed")
        expect(place.locator(".score")).to_have_count(0)
    expect(run.get_by_role("link", name="Open the report")).to_have_count(0)
    run.get_by_role("button", name="Evaluate").click()
    run.get_by_role("link", name="Open the report").wait_for()
    expect(run.locator(".scores")).to_contain_text("J&F")


def test_a_network_that_lacks_its_data_is_marked(page, server):
    page.goto(f"{server.url}/#train/TINY_train")
    train = page.get_by_role("button", name="Train", exact=True)
    page.locator("#network").select_option("motion")
    page.get_by_label("Recipe").select_option("debug")
    expect(page.locator("#stage :checked")).to_contain_text("not on this data", timeout=JOB_MS)
    expect(train).to_be_disabled()
    note = page.locator("#train-note")
    expect(note).to_contain_text("no store with flow vectors")
    expect(note).not_to_contain_text(re.compile(f"--|vsodpipe |{server.log.parent}"))
    page.locator("#network").select_option("dbsnet")
    expect(train).to_be_enabled()


def test_predictions_name_their_weights_and_can_be_found_and_repeated(page, server, tmp_path):
    home = server.log.parent
    page.get_by_role("link", name="Predict", exact=True).click()
    drop_files(page, "#drop", [write_clip(tmp_path / "one.mp4")])
    offline = page.locator("#results article").filter(has_text="one.mp4")
    expect(offline).to_contain_text("motion, which needs no download", timeout=JOB_MS)
    page.locator("#predict-run").select_option(label="motion (weaker, needs no download)")
    expect(predict_clip(page, tmp_path / "ten.mp4")).to_contain_text("Weights: motion.")
    page.locator("#predict-run").select_option(label="The default network")
    (home / "has_downloads").touch()
    expect(predict_clip(page, tmp_path / "two.mp4")).to_contain_text("default network, objects.")

    push_out_jobs(server)
    page.reload()
    cards = page.locator("#results article").filter(has_text="ten.mp4")
    cards.get_by_role("button", name="Repeat").click()
    expect(cards.first).to_contain_text("default network, objects.", timeout=JOB_MS)
    expect(cards.locator("video")).to_have_count(2)
    cards.last.get_by_role("button", name="Delete").click()
    expect(cards).to_have_count(1)

    (home / "hold_start/predict").touch()
    page.get_by_role("link", name="Jobs").click()
    row = page.locator("#past tbody tr").first
    expect(row.get_by_role("button", name="Result")).to_be_visible()
    row.get_by_role("button", name="fill in").click()
    video = page.get_by_role("dialog").get_by_label("names").first.input_value()
    assert (home / "datasets" / video).is_file() and not Path(video).is_absolute()
    page.get_by_role("button", name="Start").click()
    page.get_by_role("link", name="Predict", exact=True).click()
    cancel_when_held(page, server, "#results")
    expect(cards.first).to_contain_text("Cancelled.")


def test_older_predictions_are_behind_a_button(page, server):
    failed = server.submit("stats", names=["none"])["id"]
    for number in range(7):
        job = {"kind": "predict", "arguments": {"names": [f"old{number}"]}, "after": failed}
        server.wait(server.post("/api/jobs", job).json["id"])
    page.goto(f"{server.url}/#predict")
    page.reload()
    titles = page.locator("#results h3").filter(has_text=re.compile(r"^old\d"))
    expect(titles).to_have_count(6)
    page.get_by_role("button", name="Older results").click()
    expect(titles).to_have_text([f"old{number}" for number in reversed(range(7))])
