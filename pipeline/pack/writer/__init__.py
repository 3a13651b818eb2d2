"""The one writer of stores: from the videos of any source to shards.

Read `write` first. It calls `layout` to assign frames to shards, and `shard_writer` to read and
compress the `rows` of the missing shards. `review` only refuses and warns.
"""
