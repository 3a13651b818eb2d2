"""The one writer of stores: from the videos of any source to shards and metadata.

Read `write` first.
"""
