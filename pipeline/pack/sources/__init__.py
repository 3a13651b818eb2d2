"""What a store is packed from. Read the interface in `pack/source.py` first.

    dataset/        the image, mask and flow files that a manifest lists
    decoded/        video files and folders of frames, whose flow is computed on the way
    memory/         the arrays of `write_store`
    copied          another store
    remainder       the store itself, without the videos of `--remove`
    added_maps      any of these, with the maps of `--map`

A new way to name video files needs no new source: see `datasets.discovery`. For frames that come
from somewhere else:

1. Write a `PackSource` with its `PackVideo`, and a `RowReader` (`pack/writer/rows.py`).
   `remainder.py` is a short example.
2. Recognise the source in `pack/planner/routes.py`, and return its `PackPlan` from a file there.
3. Add a branch to `source_check.py`, which compares a store with its sources, and to
   `old_sources.py`, without which an update sets every replaced video aside.
4. For further settings, subclass `PackSettings` in `provenance/records/store_record.py`.
"""
