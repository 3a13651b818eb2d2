"""What a store is packed from: `files`, a `copied` store, decoded `videos`, or arrays in `memory`.

Videos are scanned first, because a dense zarr array needs each video's exact length, which no
header guarantees. The scan also finds every bad video before any flow is computed. Workers need the
URLs of the videos and of the store, and nothing else.

A new way to name video files needs no new source: see `datasets.discovery`. For frames that come
from somewhere else:

1. Write a `PackSource` with its `PackVideo` (`pack/source.py`), and a `RowReader` (`pack/writer/rows.py`).
   `remainder.py` is a short example.
2. Recognise it in `pack/planner/choose.py`, and return its `PackPlan`.
3. Give it a branch in `originals.py`, which compares a store with its sources.
4. If it has settings of its own, subclass `PackSettings`, and add the class to `settings.py`.
"""
