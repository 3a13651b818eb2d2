"""RAFT for whole videos: encodes every frame once and adapts to the available memory.

Read `engine` first. `adapter` and `equivalence` serve `vsodpipe.raft`.
"""
