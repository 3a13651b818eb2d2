"""Lightning's Trainer with DDP on two ranks. Run it again, and it resumes from its checkpoint."""

from pathlib import Path

import lightning
import torch
from lightning.pytorch.callbacks import ModelCheckpoint
from torch import nn

import vsodpipe as vp


class Segmenter(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.network = nn.Conv2d(6, 1, 5, padding=2)

    def training_step(self, batch):
        logits = self.network(torch.cat([batch["img"], batch["flow"]], dim=1))
        return nn.functional.binary_cross_entropy_with_logits(logits, batch["gt"])

    def configure_optimizers(self):
        return torch.optim.AdamW(self.parameters(), lr=1e-2)


data = vp.VideoDataset("demo/manifests/demo.json", "train", size=(96, 144))
# Each rank gets 4 samples of a batch. Lightning saves and restores the loader's position.
loader = vp.VideoLoader(data, batch_size=8, shuffle=True, drop_last=True)
trainer = lightning.Trainer(
    accelerator="cpu",
    devices=2,
    strategy="ddp",
    max_epochs=3,
    callbacks=ModelCheckpoint("lightning_run", every_n_train_steps=5, save_last=True),
    logger=False,
)
last = Path("lightning_run/last.ckpt")
trainer.fit(Segmenter(), loader, ckpt_path=last if last.exists() else None)
trainer.print(f"trained for {trainer.global_step} steps")
