"""What the network of `probe.py` was given. Every command imports that file anew."""

training_batches: list[dict] = []
inference_batches: list[dict] = []
batch_observers: list = []
"""The last one gets each training batch of the network in `project.py`."""
