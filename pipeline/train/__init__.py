"""Training: from the options of `vsodpipe train` to a run folder with checkpoints.

Read `loop.py` first. A *recipe* is a sequence of *stages*, such as pretraining and fine-tuning,
each with its datasets and hyperparameters. A *run* trains these stages into one folder.

    job, options, one_network, own   entry points, which turn options into a `settings.Job`
    loop, epoch_loop, validate       stages, epochs and validation
    settings, stage_run              what stays the same during a run, and during a stage
    initial_weights                  the weights that a stage starts from
    inputs/                          the datasets and stores of a stage
    optimisation/                    one step: loss, optimiser, mixed precision and EMA
    outputs/                         checkpoints, logs and provenance
    parallel/                        DDP on several GPUs and nodes
    a2s/                             the unsupervised method A2S-v2
"""
