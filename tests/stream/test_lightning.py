"""Lightning's Trainer continues a VideoLoader at the right batch."""

from importlib.util import find_spec

import pytest
import torch

from vsodpipe.stream.dataset import VideoDataset
from vsodpipe.stream.video_loader import VideoLoader


@pytest.mark.skipif(find_spec("lightning") is None, reason="lightning is not installed")
@pytest.mark.filterwarnings("ignore")  # Lightning's advice
@pytest.mark.parametrize("every", [{"every_n_train_steps": 1}, {"every_n_epochs": 1}])
@pytest.mark.parametrize("validates", [False, True])
def test_every_checkpoint_continues_with_the_next_batch(source, tmp_path, every, validates):
    import lightning

    class Recorder(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.weight = torch.nn.Parameter(torch.zeros(()))
            self.samples = []

        def training_step(self, batch):
            self.samples.append((batch["video"], batch["frame"]))
            return self.weight * batch["gt"].mean()

        def validation_step(self, batch):
            pass

        def configure_optimizers(self):
            return torch.optim.SGD(self.parameters(), 0.1)

    data = VideoDataset(source.file, "train", keys="gt")

    def fit(checkpoint=None, **options):
        quiet = {"logger": False, "enable_progress_bar": False, "enable_model_summary": False}
        trainer = lightning.Trainer(accelerator="cpu", max_epochs=3, **quiet, **options)
        module = Recorder()
        loaders = [VideoLoader(data, 3, shuffle=True), VideoLoader(data, 9) if validates else None]
        trainer.fit(module, *loaders, ckpt_path=checkpoint)
        return module.samples

    saver = lightning.pytorch.callbacks.ModelCheckpoint(tmp_path / "run", save_top_k=-1, **every)
    whole = fit(callbacks=saver)
    own = VideoLoader(data, 3, shuffle=True)
    assert whole == [(batch["video"], batch["frame"]) for _ in range(3) for batch in own]
    files = sorted((tmp_path / "run").iterdir())
    assert len(files) >= 3
    for file in files:
        steps = int(file.stem.rpartition("=")[2])
        assert fit(file, enable_checkpointing=False) == whole[steps:], file.name
