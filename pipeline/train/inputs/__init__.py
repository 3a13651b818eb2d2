"""The datasets and stores that a training stage reads.

Read `stage_data` first.
"""
