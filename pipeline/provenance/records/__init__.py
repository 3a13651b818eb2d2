"""The records that a store keeps of its sources. `pack` writes them, and the checks read them.

Read `store.pack_record` first: it explains the record `packed_from` of every store. A store of
decoded videos also has a `source_list`, whose entries `scanned` defines.
"""
