"""Arrays that a Python program hands to `write_store`, as the source of a store.

Read `source.py` first. Every value is read twice: `scan.py` checks and hashes all frames before
anything is written, and `rows.py` reads those that the store lacks. Both go through `columns.py`.
`iterators.py` copies what can be read only once to a temporary file, the `spool.py`.
"""
