"""Training on several GPUs and nodes with torchrun.

Read `distributed` first.
"""
