"""What the network of `probe.py` was given. Every command imports that file anew."""

training_batches: list[dict] = []
inference_batches: list[dict] = []
