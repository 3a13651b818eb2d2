"""Messages of the commands, as the web page shows them."""

import pytest

from vsodpipe.service.page_wording import reword_job, reword_message
from vsodpipe.updates.confirmation import describe_absent

UPLOADS = "datasets/.sources/clips"


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        (
            f"{UPLOADS}/videos/cut.mp4: expected 30 frames, only 18 could be read. Get the file "
            f"again, or re-encode the readable part: ffmpeg -i {UPLOADS}/videos/cut.mp4 -c:v "
            "libx264 out.mp4 To go on without bad videos: --skip-bad.",
            "cut.mp4: expected 30 frames, only 18 could be read. In the step Videos, remove this "
            "video and drop an intact file.",
        ),
        (
            f"{UPLOADS}/masks/cat/00010.png: matches no frame of cat. Rename or remove it. To go "
            "on without bad videos: --skip-bad.",
            "cat/00010.png: matches no frame of cat. In the step Videos, remove these masks and "
            "drop the right ones.",
        ),
        (
            f"{UPLOADS}/masks/cat/0.png: is 8x8. To go on without bad videos: --skip-bad.",
            "cat/0.png: is 8x8. The step Videos can remove a video or its masks.",
        ),
        (f"{UPLOADS}/masks: no masks found.", "the uploaded masks: no masks found."),
        ("--where: unknown column 'x'.", "“where”: unknown column 'x'."),
        (
            "datasets/a.zarr: has no flow. Run: vsodpipe flow a --max-side=9 && vsodpipe pack a",
            "a.zarr: has no flow. Run: “flow” a “max side” 9, then “pack” a. These commands and "
            "options are under “Run a command”.",
        ),
        (
            "crf is not installed: pip install pydensecrf",
            "crf is not installed. Whoever runs the server can help with this.",
        ),
        (
            "a: the share is far off. vsodpipe manifest a --seed 1 --out manifests comes closer.",
            "a: the share is far off. “manifest” a “seed” 1 comes closer. These commands and "
            "options are under “Run a command”.",
        ),
        (
            "a.zarr: was not checked. To check all, run: vsodpipe trace datasets/a.zarr",
            "a.zarr: was not checked. Whoever runs the server can help with this.",
        ),
        (
            "no network. To work offline, run vsodpipe download --out FOLDER elsewhere.",
            "no network. Whoever runs the server can help with this.",
        ),
        (
            "note: manifests/a.json: 1 video has moved. The previous versions are in "
            "manifests/.set-aside/files-2027-01-09-1_manifests.",
            "note: a.json: 1 video has moved. The previous versions are in a folder on the server.",
        ),
        ("wrote manifests/a.json, runs/b--c/d.html", "wrote a.json, runs/b--c/d.html"),
    ],
)
def test_a_message_names_what_the_page_offers(text, shown):
    assert reword_message(text) == shown


@pytest.mark.parametrize(
    ("name", "remedy"),
    [(".sources/clips/videos", "Remove the video in the step Videos"), ("clips", "“remove”")],
)
def test_only_uploads_are_removed_in_the_step_videos(name, remedy):
    warning = "the labels no longer have masks of cat. To drop them, take it out with --remove."
    shown = reword_job({"arguments": {"name": name}, "message": None, "warnings": [warning]})
    assert shown["page_message"] is None and remedy in shown["page_warnings"][0]


@pytest.mark.parametrize(("folder", "count"), [("datasets/.service/uploads/0a", 0), ("clips", 1)])
def test_an_import_advises_no_removal_of_videos_whose_uploads_the_server_deleted(folder, count):
    warning = describe_absent("lab", ["swan"], ("vsodpipe", "import", "--own", "lab"))
    job = {"arguments": {"source": [f"{folder}/kite.mp4"]}, "message": None, "warnings": [warning]}
    assert len(reword_job(job)["page_warnings"]) == count
