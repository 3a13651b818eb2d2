"""Attributes: the numbers, truth values and texts that belong to whole videos, such as labels.

`table_forms` finds the rows of a user's table, `table_file` types its columns, `matching` finds the
video of each row, and `kept_tables` decides which tables an update reads. `dataset_file` is the
`attributes.csv` of a dataset. The values in memory are an `AttributeTable`; for stores, see
`store.video_attributes`.
"""
