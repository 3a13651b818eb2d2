"""Writing stores. Sources differ; only the planner knows how.

    planner         from the options to a `plan`: source, place, settings, and flow to compute
    job             says the plan, and carries it out
    sources         list and read the videos: a dataset's files, a store, or video files
    layout, tasks   the client assigns all frames to shards, and finds the missing work
    shard_writer    workers read, copy or compute the rows of these shards, and `encode` them
    commit          writes the `metadata`; the store then has its new content

`write` runs these steps, and the `journal` keeps what an interrupted job needs to go on.
"""
