"""Training: from the options of `vsodpipe train` to a run folder with checkpoints.

Read `job.py` first. A *recipe* is a sequence of *stages*, such as pretraining and fine-tuning,
each with its datasets and hyperparameters. A *run* trains these stages into one folder.

    job                 the steps of a training, in their order
    options, own        from the options of `train` and the arguments of `fit` to a `Job`
    settings            `Job`, and what else stays the same during a run or a stage
    stage_data          select and open the datasets of a stage
    packing             find or pack their stores
    initial_weights     the weights that a stage starts from
    state               the network with its optimiser, mixed precision and EMA
    epoch_loop, step    one epoch, and one step
    step_graphs         the passes of a step as CUDA graphs
    validate            the metrics that choose the best weights
    run_folder, logs    checkpoints, and the log of the steps
    checkpoint_writer   writes them while a GPU goes on
    run_provenance      what a run was trained on, with the hashes of `data_hashes`
    continuing          which earlier run a command matches
    distributed         DDP on several GPUs and nodes
    a2s/                the unsupervised method A2S-v2

`checks`, `review`, `leaks`, `overview` and `next_stage` only refuse, warn, inform or advise, so a
first reading can skip them.
"""
