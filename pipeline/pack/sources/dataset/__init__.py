"""The image, mask and flow files of a dataset as the source of a store.

Read `file_source` first.
"""
