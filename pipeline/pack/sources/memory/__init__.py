"""Arrays that a Python program hands to `write_store`, as the source of a store.

Read `source.py` first. Values with an index are read twice: `scan.py` checks and hashes all frames
before anything is written, and `rows.py` reads those that the store lacks. Both go through
`columns.py`.

What can be read only once is found by `iterators.py`. `recorder.py` scans such videos first, while
`encoding.py` turns their frames into the chunks of the store, which wait in `chunks.py`.
"""
