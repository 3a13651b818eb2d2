"""RAFT's backend for CPUs: fewer products, and work in pieces that fit into the cache."""
