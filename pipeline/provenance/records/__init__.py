"""The records that a store keeps of its sources. `pack` writes them, and the checks read them.

Read `store_record` first: it explains the attribute `packed_from`, which every store has. A store
of decoded videos also has a `source_list`, whose entries `scanned` defines.
"""
