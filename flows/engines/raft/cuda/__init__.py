"""RAFT's backend for NVIDIA GPUs. `trial` decides whether it works; the rest needs Triton."""
