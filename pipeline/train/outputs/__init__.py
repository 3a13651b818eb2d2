"""What a training writes: checkpoints, logs and the run record.

Read `run_folder` first.
"""
