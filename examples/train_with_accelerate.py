"""Hugging Face Accelerate with DDP. Run it again, and it resumes.

torchrun --nproc-per-node 2 examples/train_with_accelerate.py
"""

from pathlib import Path

import torch
from accelerate import Accelerator
from accelerate.utils import send_to_device
from torch import nn

import vsodpipe as vp

EPOCHS = 3
CHECKPOINT = "accelerate_run"

accelerator = Accelerator(cpu=not torch.cuda.is_available())
data = vp.VideoDataset("demo/manifests/demo.json", "train", size=(96, 144))
# The loader splits each batch among the ranks itself, so it needs no `prepare`.
loader = vp.VideoLoader(data, batch_size=8, shuffle=True, drop_last=True)
network = nn.Conv2d(6, 1, 5, padding=2)
network, optimiser = accelerator.prepare(network, torch.optim.AdamW(network.parameters(), lr=1e-2))
accelerator.register_for_checkpointing(loader)
if Path(CHECKPOINT).exists():
    accelerator.load_state(CHECKPOINT)

for _ in range(loader.state_dict()["epoch"], EPOCHS):
    for step, batch in enumerate(loader, 1):
        batch = send_to_device(batch, accelerator.device)
        logits = network(torch.cat([batch["img"], batch["flow"]], dim=1))
        optimiser.zero_grad()
        accelerator.backward(nn.functional.binary_cross_entropy_with_logits(logits, batch["gt"]))
        optimiser.step()
        if step % 5 == 0:
            accelerator.save_state(CHECKPOINT)
accelerator.save_state(CHECKPOINT)
accelerator.print(f"trained for {loader.state_dict()['epoch']} epochs")
accelerator.end_training()
