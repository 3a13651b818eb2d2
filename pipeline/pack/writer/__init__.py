"""The one writer of stores: from the videos of any source to shards and metadata.

Read `write` first. It calls `layout` to assign frames to shards, and `tasks` to describe the
missing shards. On each worker, `shard_writer` reads their `rows`, and has `encode` compress them.
"""
