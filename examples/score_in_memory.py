"""Your own predictions, in memory, evaluated on all masks."""

from torch.utils.data import DataLoader

import vsodpipe as vp

scores = vp.Scores()
for batch in DataLoader(vp.VideoDataset("demo/manifests/demo.json", "test"), batch_size=8):
    saliency = batch["img"].mean(dim=1)  # put your network here
    scores.update(saliency, batch["gt"], video=batch["video"])
total = scores.compute()
print({key: round(total[key], 3) for key in ("jf", "s_measure", "max_e", "max_f", "mae")})
