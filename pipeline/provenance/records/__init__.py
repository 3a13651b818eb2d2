"""The records that a store keeps of its sources.

Read `source_list` first.
"""
