"""Videos as the source of a store: they are decoded, and their flow is computed.

Read `decoded_source` first. Each video is read twice. `scan` counts its frames, because a dense
zarr array needs the exact length, which no header guarantees. The scan also finds every bad video
before any flow is computed. `decode` then produces the frames and the flow of each shard. Workers
need the URLs of the videos and of the store, and nothing else.
"""
