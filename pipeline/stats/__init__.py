"""Statistics of datasets: a table with a row for each frame, duplicates, and selections from it.

Read `job` first.
"""
