"""Writing stores, for `vsodpipe pack`, `write_store` and `train`. Read `job` first.

    job             the steps of the command: plan each store, write it, add manifest and features
                    (`summary`, `speed_advice`, `list_labels` and `next_command` word its output)
    planner/        turns the `options` into a `plan`: source, target, settings and flow engine
    sources/        list and read the videos, behind the interface in `source`
    writer/         assigns the frames to shards, and writes the missing shards
    transaction/    makes an update atomic and resumable
    features/       adds the cached features of a frozen encoder
    maintenance/    describes and checks existing stores

Only the planner knows which kinds of sources exist.
"""
