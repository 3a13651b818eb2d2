"""What tests need of the operating system, and Windows lacks."""

import os
import tempfile

import pytest

IS_WINDOWS = os.name == "nt"


def _can_link() -> bool:
    with tempfile.TemporaryDirectory() as folder:
        link = os.path.join(folder, "link")
        try:
            os.symlink("target", link)
        except OSError:
            return False
        return os.path.islink(link)  # Wine reports success without making one


HAS_LINKS = not IS_WINDOWS or _can_link()
needs_links = pytest.mark.skipif(not HAS_LINKS, reason="no symbolic links without Developer Mode")


def needs_posix(what: str) -> pytest.MarkDecorator:
    """Skip a test on Windows, which has no `what`."""
    return pytest.mark.skipif(IS_WINDOWS, reason=f"Windows has no {what}")


def set_home(monkeypatch: pytest.MonkeyPatch, folder: os.PathLike[str]) -> None:
    """Let `~` be `folder`."""
    monkeypatch.setenv("USERPROFILE" if IS_WINDOWS else "HOME", os.fspath(folder))
