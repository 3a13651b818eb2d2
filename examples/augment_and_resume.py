"""A packed store with augmentation, and training that can stop and resume at any batch."""

from torchvision.transforms import v2

import vsodpipe as vp

augment = v2.Compose([v2.RandomHorizontalFlip(), v2.RandomResizedCrop((64, 64), scale=(0.5, 1))])
data = vp.VideoDataset("demo/datasets/DEMO_train.zarr", frames_per_clip=4, transform=augment)
loader = vp.VideoLoader(data, batch_size=8, shuffle=True)
for step, _ in enumerate(loader, 1):
    if step == 10:
        state = loader.state_dict()  # save it beside your weights
        break

loader = vp.VideoLoader(data, batch_size=8, shuffle=True)
loader.load_state_dict(state)
print(f"{sum(1 for _ in loader)} of {len(loader)} batches were left")
