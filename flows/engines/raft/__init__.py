"""RAFT for whole videos: encodes every frame once and adapts to the available memory.

Read `engine` first, then the network in `stream` and its operations in `backend`, which `cpu` and
`cuda` override. `adapter` and `equivalence` serve `vsodpipe.raft`.
"""
