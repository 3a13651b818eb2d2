"""Signing in to the page in a real browser, also behind nginx with TLS, and many open tabs."""

import re
from dataclasses import replace

import pytest

pytest.importorskip("starlette", reason="the extra serve is not installed")

from helpers.browser import OTHER_HOST, chromium, expect
from helpers.nginx import format_example_site, run_nginx
from helpers.page import JOB_MS, drop_files, sign_in, write_clip
from helpers.serving import Stuck, quiet_port, serving
from vsodpipe.io.files import write_bytes

pytestmark = pytest.mark.checkout


@pytest.fixture(scope="module")
def browser():
    yield from chromium()


@pytest.fixture
def page(browser):
    with browser.new_context(ignore_https_errors=True) as context:
        yield context.new_page()


def test_the_printed_address_signs_in_and_the_button_out(page, server):
    sign_in(page, server)
    assert server.token not in page.url + server.log.read_text()
    other_tab = page.context.new_page()
    other_tab.goto(f"{server.url}/#jobs")
    other_tab.get_by_role("button", name="Log out").click()
    for tab in (other_tab, page):
        expect(tab.get_by_label("Token")).to_be_visible()
    assert page.context.cookies() == []
    page.goto(f"{server.url}/#token=wrong")
    expect(page.locator("#login")).to_contain_text("wrong token")


def test_a_link_to_a_report_leads_through_the_form_behind_tls(page, server, tmp_path):
    write_bytes(server.log.parent / "runs/a b/report.html", b"<!doctype html><h1>The report</h1>")
    port = quiet_port()
    url = f"https://{OTHER_HOST}:{port}/vsodpipe"
    with run_nginx(tmp_path, format_example_site(tmp_path, port, server.url), port):
        page.goto(f"{url}/runs/a%20b/report.html")
        page.get_by_label("Token").fill(f" {server.token} ")
        page.get_by_role("button", name="Log in").click()
        expect(page.get_by_role("heading", name="The report")).to_be_visible()
        (cookie,) = page.context.cookies()
        assert (cookie["path"], cookie["secure"], cookie["httpOnly"]) == ("/vsodpipe", True, True)

        page.context.clear_cookies()
        sign_in(page, replace(server, url=url))
        drop_files(page, "#source-drop", [write_clip(tmp_path / "cat.mp4")])
        page.get_by_role("link", name="Next: prepare").wait_for(timeout=JOB_MS)


def test_logging_in_twice_uploads_once(page, server, tmp_path):
    page.goto(server.url)
    page.get_by_label("Token").fill(server.token)
    page.locator("#login").evaluate("form => [form.requestSubmit(), form.requestSubmit()]")
    page.locator("#steps li").first.wait_for()
    begun = []
    page.on("request", lambda r: r.method == "POST" and "uploads" in r.url and begun.append(r))
    drop_files(page, "#source-drop", [write_clip(tmp_path / "cat.mp4")])
    page.get_by_role("link", name="Next: prepare").wait_for(timeout=JOB_MS)
    assert len(begun) == 1


def test_a_page_asks_for_the_new_token_of_its_server(page, tmp_path):
    (root := tmp_path / "datasets").mkdir()
    port = ("--port", str(quiet_port()))
    with serving(root, *port, log=tmp_path / "log") as server:
        sign_in(page, server)
        page.get_by_role("link", name="Jobs").click()
    expect(page.locator("#state")).to_contain_text("connection lost")
    with serving(root, *port, log=tmp_path / "log", VSODPIPE_TOKEN="another-long-token"):
        page.get_by_label("Token").fill("another-long-token")
        page.get_by_role("button", name="Log in").click()
        expect(page.locator("#view-jobs")).to_be_visible()


def test_ten_tabs_follow_a_job_and_an_upload(page, server, tmp_path):
    sign_in(page, server)
    held = Stuck(server.log.parent / "datasets/LONG_train/zoo/RGB")
    job = server.submit("flow", names=["LONG_train"], engine="dis")["id"]
    tabs = [page.context.new_page() for _ in range(10)]
    for tab in tabs:
        tab.goto(f"{server.url}/#jobs")
        tab.get_by_role("button", name=f"log of job {job}").click()
    drop_files(page, "#source-drop", [write_clip(tmp_path / "cat.mp4")])
    held.release()
    for tab in tabs:
        expect(tab.locator("#log-text")).to_contain_text("12 frames of 3 videos", timeout=JOB_MS)
        tab.evaluate("location.hash = '#videos'")
        expect(tab.locator("#dataset")).to_have_text(re.compile("clips"))
