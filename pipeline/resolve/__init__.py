"""Turn what a user names (a dataset, folder, store or manifest) into data that commands can read.

Start with `dataset.py`: its `Dataset` is what commands pass around. `names.open_source` opens a
name as a `Source`, a manifest with its location, and `list_datasets` gives its datasets.
`choice.py` picks the store to read a dataset from: `store_names.py` says where to look, and
`differences.py` whether a store fits.
"""
