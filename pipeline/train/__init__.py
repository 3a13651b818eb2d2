"""Training: from the options of `vsodpipe train` to a run folder with checkpoints.

job, options, one_network, own   the entry points, which turn options into a `run_folder.Job`
splits, data, stores             which videos a stage trains and validates on, and their readers
initial_weights, state           the network, optimiser, mixed precision, EMA and DDP of a stage
loop, step, validate             stages and epochs; one optimiser step; validation
saving, step_log, run_folder     checkpoints, logs and provenance
distributed, nodes               ranks; what rank 0 sends to the others, and what they agree on
"""
