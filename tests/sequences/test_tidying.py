"""No update loses a frame, whatever happens to its sources, also on a server and after a kill."""

import shutil
from pathlib import Path

import pytest

from helpers.serving import serving
from helpers.zygote import Fault
from sequences.tidying import FORMS, Tidier, play_tidying, read_result

pytestmark = pytest.mark.slow
KILLS = 8


@pytest.mark.parametrize("seed", range(2 * len(FORMS)))
def test_no_frame_is_lost(seed):
    play_tidying(seed)


@pytest.mark.parametrize("form", ["pack segments", "import folders"])
def test_no_frame_is_lost_on_a_server(tmp_path, monkeypatch, form):
    (root := tmp_path / "server/datasets").mkdir(parents=True)
    monkeypatch.chdir(tmp_path)
    with serving(root, log=tmp_path / "log") as server:
        user = Tidier(form, 1, root, server.url)
        user.play(rounds=3)
        for source in user.list_sources():
            user.record(source)
        user.update()
        files = [file for file in root.glob(".set-aside/**/*") if file.is_file()]
        assert files, "\n".join(user.log)
        assert {server.get(f"/data/{file.relative_to(root)}").status for file in files} == {404}


@pytest.mark.parametrize("form", ["pack files", "import files", "import zip"])
def test_no_frame_is_lost_by_a_kill(tmp_path, monkeypatch, forks, form):
    monkeypatch.chdir(tmp_path)
    zygote = forks.at(tmp_path, "")
    user = Tidier(form, 0)
    sources = [Path("sources/card", name + ".mp4" * ("files" in form)) for name in ("C1", "C2")]
    list(map(user.record, sources))
    user.update()
    old_frames = set().union(*read_result(user.result).values())
    list(map(user.record, sources))
    shutil.copytree("datasets", "before", symlinks=True)
    words = user.choose_words()
    events = zygote.run(*words, fault=Fault(str(tmp_path))).events
    expected = read_result(user.result)
    for moment in range(0, events, max(1, events // KILLS)):
        shutil.rmtree("datasets")
        shutil.copytree("before", "datasets", symlinks=True)
        zygote.run(*words, fault=Fault(str(tmp_path), moment))
        assert user.read_aside().union(*read_result(user.result).values()) >= old_frames, moment
        again = zygote.run(*words)
        assert again.code == 0, again.err
        assert (read_result(user.result), user.read_aside()) == (expected, old_frames)
        assert len(list(Path("datasets/.set-aside").glob("[!.]*"))) == 1
