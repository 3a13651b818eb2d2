"""From videos to a zarr store with flow, without files in between: `vsodpipe pack 'clips/*.mp4'`.

    sources    the client lists the videos
    scan       workers decode each new video once: its length, cuts and seek points, or its fault
    layout     the client assigns all frames to shards
    encode     workers decode, compute flow, resize, encode and write the shards that are missing
    commit     a worker writes the metadata; the store then has its new content
    manifest   the client writes the store's manifest

The scan comes first because a dense zarr array needs each video's exact length, which no header
guarantees. It also finds every bad video before any flow is computed. Workers need the URLs of the
videos and of the store, and nothing else. `journal` keeps what an interrupted job needs to go on.
"""
