"""These tests run commands in an empty folder, as the sequences do."""

from sequences.conftest import working_folder

__all__ = ["working_folder"]
