"""Writing a store, from the files of a dataset or from videos."""
