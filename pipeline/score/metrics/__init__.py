"""The metrics of the field, as pure functions of arrays.

Read `table` first.
"""
