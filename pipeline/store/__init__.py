"""The chunked store of a dataset, local or remote: its format, and reading it.

Read `schema` first.
"""
