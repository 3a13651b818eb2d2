"""What datasets, manifests and stores were made from, and whether they are outdated.

Loading, training, evaluation and `trace` ask this package. It writes nothing, so readers do not
depend on `pack`. Read `outdated` first.

    outdated            stops a command or loader that would read outdated data
    results             each result with its inputs, its changes, and the command that updates it
    store_plan          plans the update of a store, with `map_changes`, `table_changes` and
                        `segment_masks`
    absent_masks        finds the corrected masks of a store's absent videos
    copy_changes        compares a store with its dataset, list or manifest; see `store_origin`
    manifest_changes    compares a manifest with what has decided its content
    stale_flow          compares the flow of a dataset with its frames
    remedies            the advice for a store that is missing, or lacks a kind of flow
    import_facts        what the copies of a dataset keep of its import
    records/            what a store remembers of its sources
"""
