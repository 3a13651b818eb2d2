"""What a store is packed from: listed `files`, a store that is `copied`, or decoded `videos`.

Videos are scanned first, because a dense zarr array needs each video's exact length, which no
header guarantees. The scan also finds every bad video before any flow is computed. Workers need the
URLs of the videos and of the store, and nothing else.
"""
