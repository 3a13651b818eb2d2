"""`update` as a job of the server."""

import shutil

import pytest
from sequences.numbered import paint, record

import vsodpipe as vp
from vsodpipe.errors import UsageError
from vsodpipe.service.jobs.conflicts import ALL_DATASETS, EXCLUSIVE
from vsodpipe.service.jobs.requests import validate_request


def test_it_takes_only_results_of_the_server_and_waits_for_their_readers(settings):
    for path, expected in (("a", settings.data / "a"), ("a.json", settings.manifests / "a.json")):
        request = validate_request("update", {"path": path}, settings)
        assert request.values == {"path": str(expected)}
        assert request.locks[ALL_DATASETS] is EXCLUSIVE
    for path in ("../a", "s3://bucket/a.zarr", ".sources/a/videos", "a/b", "list.txt"):
        with pytest.raises(UsageError, match="path"):
            validate_request("update", {"path": path}, settings)
    assert not validate_request("update", {"dry_run": True}, settings).locks


@pytest.mark.slow
def test_the_server_updates_its_datasets_manifests_and_stores(server, vsodpipe, monkeypatch):
    home = server.log.parent
    for folder in home.glob("datasets/[!.]*"):
        shutil.rmtree(folder)
    monkeypatch.chdir(home)
    monkeypatch.delenv("VSODPIPE_DATA", raising=False)
    record("cat", 1)
    vp.commands.import_("lab", "clips", own=True, masks="masks")
    vp.commands.manifest("lab", video="cat", name="part")
    vp.commands.pack("manifests/part.json", size="native", out="datasets/part.zarr")
    paint("cat", 1, 9)
    code, _, out = vsodpipe("update", "--dry-run", "--server", server.url)
    assert code == 0 and "vsodpipe import --own lab" in out and str(home) not in out, out
    assert vp.Store("datasets/part.zarr").read("cat", 1, "gt").sum() == 4
    code, _, err = vsodpipe("update", "part.zarr", "--server", server.url)
    assert code == 0 and "is now up to date" in err, err
    assert vp.VideoDataset("datasets/part.zarr").read("cat", [1])["gt"].sum() == 18
    assert server.wait(server.submit("update")["id"])["summary"]["commands"] == []
    shutil.rmtree("clips"), shutil.rmtree("masks")
