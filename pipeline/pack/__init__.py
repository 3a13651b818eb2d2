"""Writing stores. Sources differ; the writer does not.

    job, request    from the options to a source, settings and a place
    sources         list and read the videos: a dataset's files, or video files with their flow
    layout, tasks   the client assigns all frames to shards, and finds the missing work
    shard_writer    workers read, copy or compute the rows of these shards, and `encode` them
    commit          writes the `metadata`; the store then has its new content

`write` runs these steps, and the `journal` keeps what an interrupted job needs to go on.
"""
