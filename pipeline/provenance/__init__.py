"""What a store was packed from, and whether these sources have changed since.

Loading, training, evaluation and `trace` ask this package whether their data is outdated. It writes
no store, so readers do not depend on `pack`. Read `changes` first.

    changes             the entry point, which chooses among the next three
    dataset_changes     compares a store with the folder of its dataset
    origin_changes      compares a store with a list, a manifest or another store
    video_changes       compares a store with its video files and masks
    stale_flow          compares the flow of a dataset with its frames
    import_facts        what the copies of a dataset keep of its import
    finding             the result of these checks
    remedies            the commands that update or replace a store
    records/            what a store remembers of its sources
"""
