"""The folder layouts that published code, such as DPA or TMO, expects of its datasets.

Read `table.py` first, which describes the layouts. `match` finds the files of a layout, and `read`
makes a manifest of them. `curate.export` writes these layouts.
"""
