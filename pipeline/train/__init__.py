"""Training: from the options of `vsodpipe train` to a run folder with checkpoints.

Read `loop.py` first. A *recipe* is a sequence of *stages*, such as pretraining and fine-tuning,
each with its datasets and hyperparameters. A *run* trains these stages into one folder.

    job, options, one_network, own   entry points, which turn options into a `run_folder.Job`
    loop, stage_run, validate        stages, epochs and validation
    initial_weights                  the weights that a stage starts from
    inputs/                          the datasets and stores of a stage
    optimisation/                    one step: loss, optimiser, mixed precision and EMA
    outputs/                         checkpoints, logs and provenance
    parallel/                        DDP on several GPUs and nodes
    a2s/                             the unsupervised method A2S-v2
"""
