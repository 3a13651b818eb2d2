"""Messages as the web page shows them: with its own controls, and without paths of the server.

The commands word their messages for a shell, and the log of a job keeps them so. On the page, a
remedy for uploads names the step Videos, and any other names the form "Run a command".
"""

import re
from collections.abc import Mapping
from typing import Any

from vsodpipe import record_files
from vsodpipe.service.jobs.kinds import KINDS
from vsodpipe.service.server.settings import MASKS, VIDEOS
from vsodpipe.updates.confirmation import ABSENT, split_remedy

REPLACE_REMEDY = 'To replace, repeat the request with "replace": true.'
"""The page leaves this sentence out, and asks the user."""

_SOURCES = re.escape(record_files.SOURCES_FOLDER)
_UPLOADS = re.compile(rf"(?:[^\s'\"(]*/)?{_SOURCES}/\w[\w.-]*/({VIDEOS}|{MASKS})\b(/)?")
"""The folder of a dataset's uploaded videos or masks, at the start of a path."""
_SERVER_FOLDERS = re.compile(
    rf"(?<![^\s'\"(=])(?:(?:[^\s'\"(]*/)?{_SOURCES}/\S*/|(?:\./)?(?:datasets|manifests)/)(?=\w)"
)
"""The folders before the name of a dataset, a manifest, or a mask that was drawn from labels."""
_SET_ASIDE = re.compile(rf"\S*{re.escape(record_files.SET_ASIDE)}/\S*[^\s.,;]")
_SENTENCE_END = re.compile(r"(?<=[.?]) (?=[A-Z]|vsodpipe )")
_OPTION = re.compile(r"(?<![^\s(])--([a-z][a-z-]*)(=)?")
_SERVER_OPTION = re.compile(r" --(?:data[ =]\S*[^\s.,]|out[ =]manifests\b(?!/))")
"""What the server adds to a command by itself."""
_COMMAND = re.compile(rf"\bvsodpipe ({'|'.join(KINDS)})\b")
_PROGRAM = re.compile(
    r"\b(?:ffmpeg -|pip install |torchrun |export [A-Z_]+=|environment variable)"
    r"|: (?:cp|mv|rm) |~/\.cache"
    rf"|(?:: |\b(?:[Rr]un|[Uu]se|with) )vsodpipe (?!(?:{'|'.join(KINDS)})\b)"
)
"""What only a shell on the server could run."""

_REMOVE_MASKS = "In the step Videos, remove these masks and drop the right ones."
_UPLOAD_REMEDIES = {
    "Get the file again": "In the step Videos, remove this video and drop an intact file.",
    "(Rename|Correct) or remove it": _REMOVE_MASKS,
    "Name one of them with --masks": _REMOVE_MASKS,
    "--masks none": _REMOVE_MASKS,
    "Say which, with --masks|a command of its own, with --masks": (
        "Masks are numbered like their frames, from 0. In the step Videos, add the mask of a first "
        "frame, as cat/00000.png, or remove the masks and drop them with such names."
    ),
    "--masks-as|--class|--void": (
        "All masks need the same colours, such as white objects on black. In the step Videos, "
        "remove the masks that differ, and drop them converted."
    ),
    "--masks": "Each video needs a folder of masks with its name, as cat/00000.png for cat.mp4.",
    "--skip-bad": "The step Videos can remove a video or its masks.",
    "--remove": "Remove the video in the step Videos, and drop it again.",
    "--where": "The filter in the step Dataset can leave frames out.",
}
"""What a remedy for the shell matches -> the sentence that replaces it; the first match counts."""
_FORM_HINT = "These commands and options are under “Run a command”."
_SHELL_HINT = "Whoever runs the server can help with this."


def reword_message(text: str, *, is_about_uploads: bool = False) -> str:
    """Return an error, a warning or a note for the page.

    `is_about_uploads` is only needed for a text that names no uploaded file.
    """
    is_about_uploads = is_about_uploads or _UPLOADS.search(text) is not None
    cause, *remedies = _SENTENCE_END.split(_shorten_paths(text).removesuffix(f" {REPLACE_REMEDY}"))
    sentences = [_cut_off_program(cause)]
    for remedy in remedies:
        if is_about_uploads and (replacement := _find_upload_remedy(remedy)):
            if replacement != _UPLOAD_REMEDIES["--skip-bad"] or not _names_step(sentences):
                sentences.append(replacement)
        elif not _PROGRAM.search(remedy):
            sentences.append(remedy)
        elif not is_about_uploads:
            sentences.append(_SHELL_HINT)
    shown = " ".join(dict.fromkeys(sentences))
    if _COMMAND.search(shown) or _OPTION.search(shown, 1):  # a leading option names a field
        shown = f"{shown.removesuffix('.')}. {_FORM_HINT}"
    shown = _COMMAND.sub(r"“\1”", shown).replace(" && ", ", then ")
    return _OPTION.sub(_name_field, shown)


def reword_job(job: Mapping[str, Any]) -> dict[str, Any]:
    """Return `page_message`, `page_warnings` and `unconfirmed` of a job."""
    has_uploads = _UPLOADS.search(str(job["arguments"].get("name"))) is not None
    text, unconfirmed = split_remedy(job["message"] or "")
    text += "confirm them." if unconfirmed else ""
    message = job["message"] and reword_message(text, is_about_uploads=has_uploads)
    # The server itself deletes the upload of an import, so its video is not meant to go.
    is_upload = record_files.SERVICE_FOLDER in str(job["arguments"].get("source"))
    texts = (text for text in job["warnings"] if not (is_upload and ABSENT in text))
    warnings = [reword_message(text, is_about_uploads=has_uploads) for text in texts]
    return {"page_message": message, "page_warnings": warnings, "unconfirmed": unconfirmed}


def _shorten_paths(text: str) -> str:
    """Name uploads as the user has dropped them, and datasets and manifests as the page does."""
    text = _SET_ASIDE.sub("a folder on the server", _SERVER_OPTION.sub("", text))
    text = _UPLOADS.sub(lambda folder: "" if folder[2] else f"the uploaded {folder[1]}", text)
    return _SERVER_FOLDERS.sub("", text)


def _cut_off_program(cause: str) -> str:
    """Return the first sentence without the clause that has a command of another program."""
    if (program := _PROGRAM.search(cause)) is None:
        return cause
    clause_ends = [end.start() for end in re.finditer("[:;,] ", cause[: program.start() + 2])]
    return f"{cause[: max(clause_ends, default=program.start())]}. {_SHELL_HINT}"


def _find_upload_remedy(remedy: str) -> str | None:
    matches = (new for old, new in _UPLOAD_REMEDIES.items() if re.search(old, remedy))
    return next(matches, None)


def _names_step(sentences: list[str]) -> bool:
    return any("step Videos" in sentence for sentence in sentences)


def _name_field(option: re.Match[str]) -> str:
    """Return an option as the forms of the page label it."""
    return f"“{option[1].replace('-', ' ')}”{' ' if option[2] else ''}"
