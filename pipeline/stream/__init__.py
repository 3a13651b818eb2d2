"""Load data for PyTorch: from a manifest or a store to batches of tensors.

Read `dataset.py` (`VideoDataset`) and `video_loader.py` (`VideoLoader`) first; `loader.py` is their
counterpart for `vsodpipe train`. `spec.py` opens the data, `sampling/` chooses the samples of a
step, `reading/` and `batching/` turn them into tensors, and `transforms/` augments them.

A sample is identified by one frame, its *anchor*. A *visit* is one use of a sample in an epoch,
with the seed of its random numbers. A *key* names an entry of a sample, such as `img` or `gt`.
"""
