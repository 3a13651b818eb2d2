"""Turn what a user names (a dataset, folder, store or manifest) into data that commands can read.

Start with `names.py`, whose `open_source` returns a `Source`: a manifest with its location. Each
dataset of a manifest is a `Split`. `choice.py` then picks the store to read a dataset from:
`store_names.py` says where to look, and `differences.py` whether a store fits.
"""
