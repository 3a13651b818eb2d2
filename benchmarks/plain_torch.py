"""Plain scripts for the jobs that need torch, and the network of both sides. See commands.py."""

from collections.abc import Iterator
from pathlib import Path

import cv2
import numpy as np
import torch
from torch import Tensor, nn
from torch.utils.data import DataLoader, Dataset

import plain_data


class Tiny(nn.Module):
    """So small that the work around the network is measured, as a GPU would expose it."""

    def __init__(self) -> None:
        super().__init__()
        self.rgb, self.motion = (nn.Conv2d(3, 8, 16, stride=16) for _ in range(2))
        self.head = nn.Conv2d(16, 1, 3, padding=1)

    def forward(self, img: Tensor, flow: Tensor) -> Tensor:
        return self.head(torch.cat([self.rgb(img), self.motion(flow)], dim=1).relu())


def to_tensor(image: np.ndarray) -> Tensor:
    return torch.from_numpy(np.atleast_3d(plain_data.shrink(image))).permute(2, 0, 1) / 255


class ImageFiles(Dataset):
    def __init__(self, dataset: str) -> None:
        self.samples = [
            files
            for video in plain_data.list_videos(dataset)
            for files in zip(
                *(plain_data.list_images(video / kind) for kind in ("RGB", "FLOW", "GT")),
                strict=True,
            )
        ]

    def __len__(self) -> int:
        return len(self.samples)

    def __getitem__(self, index: int) -> list[Tensor]:
        return [to_tensor(cv2.imread(file, cv2.IMREAD_UNCHANGED)) for file in self.samples[index]]


def train(dataset: str, epochs: int) -> None:
    network = Tiny()
    optimiser = torch.optim.AdamW(network.parameters(), 1e-4)
    for _ in range(epochs):
        for img, flow, gt in DataLoader(ImageFiles(dataset), batch_size=4, shuffle=True):
            logits = nn.functional.interpolate(network(img, flow), gt.shape[-2:], mode="bilinear")
            optimiser.zero_grad()
            nn.functional.binary_cross_entropy_with_logits(logits, gt).backward()
            optimiser.step()
        torch.save(network.state_dict(), "plain/weights.pt")


def load_network() -> Tiny:
    network = Tiny().eval()
    network.load_state_dict(torch.load("plain/weights.pt", weights_only=True))
    return network


@torch.inference_mode()
def predict_map(network: Tiny, frame: np.ndarray, flow_image: np.ndarray) -> np.ndarray:
    saliency = network(to_tensor(frame)[None], to_tensor(flow_image)[None]).sigmoid()
    return cv2.resize(saliency[0, 0].numpy(), frame.shape[1::-1])


def to_grey(saliency: np.ndarray) -> np.ndarray:
    return cv2.convertScaleAbs(saliency, alpha=255)


def test(dataset: str) -> None:
    network = load_network()
    for video in plain_data.list_videos(dataset):
        frames, flow_images = (plain_data.read_images(video / kind) for kind in ("RGB", "FLOW"))
        pairs = zip(frames, flow_images, strict=True)
        maps = (to_grey(predict_map(network, *pair)) for pair in pairs)
        plain_data.write_images(Path("plain/maps", video.name), maps, ".png")


def predict_video(network: Tiny, file: Path) -> Iterator[tuple[np.ndarray, ...]]:
    """Yield each frame with its flow image and its saliency map."""
    for frame, flow in plain_data.add_flow(plain_data.read_video(file)):
        flow_image = plain_data.render_flow(flow)
        yield frame, flow_image, predict_map(network, frame, flow_image)


def predict_in_memory(folder: str) -> None:
    network = load_network()
    for file in Path(folder).glob("*.mp4"):
        print(sum(saliency.mean() for *_, saliency in predict_video(network, file)))


def predict(folder: str) -> None:
    """Write the maps of each video, and an H.264 video with frame, flow and map side by side."""
    import av

    network = load_network()
    for file in Path(folder).glob("*.mp4"):
        out = Path("plain/predicted", file.stem)
        out.mkdir(parents=True, exist_ok=True)
        with av.open(out / "overlay.mp4", "w") as container:
            stream = container.add_stream("libx264", 30, {"preset": "veryfast"})
            for number, (frame, flow_image, saliency) in enumerate(predict_video(network, file)):
                grey = to_grey(saliency)
                cv2.imwrite(out / f"{number:05}.png", grey)
                tinted = cv2.addWeighted(frame, 0.5, cv2.cvtColor(grey, cv2.COLOR_GRAY2BGR), 0.5, 0)
                panels = cv2.hconcat([frame, flow_image, tinted])
                if not number:
                    stream.codec_context.height, stream.codec_context.width = panels.shape[:2]
                container.mux(stream.encode(av.VideoFrame.from_ndarray(panels, "bgr24")))
            container.mux(stream.encode())


def load_arrays(epochs: int) -> None:
    """Load augmented batches from the arrays of `plain_data.pack_videos`, in memory."""
    from torchvision import tv_tensors
    from torchvision.transforms import v2

    samples = [
        sample
        for video in Path("plain/store").iterdir()
        for sample in zip(
            *(torch.from_numpy(np.load(video / f"{key}.npy")) for key in ("img", "flow", "gt")),
            strict=True,
        )
    ]
    transform = v2.Compose([v2.RandomHorizontalFlip(), v2.RandomResizedCrop(256)])

    def collate(batch: list[tuple[Tensor, ...]]) -> list[Tensor]:
        transformed = [
            transform(
                tv_tensors.Image(img.permute(2, 0, 1)),
                tv_tensors.Image(flow.permute(2, 0, 1)),
                tv_tensors.Mask(gt[None].byte()),
            )
            for img, flow, gt in batch
        ]
        img, flow, gt = map(torch.stack, zip(*transformed, strict=True))
        return [img / 255, flow / 255, gt.float()]

    for _ in range(epochs):
        for _ in DataLoader(samples, batch_size=8, shuffle=True, collate_fn=collate):
            pass


def read_pairs(folder: str, count: int) -> tuple[Tensor, Tensor]:
    """Return `count` pairs of frames of a video at 256x144, in -1..1."""
    video = plain_data.read_video(min(Path(folder).glob("*.mp4")))
    frames = np.stack([plain_data.shrink(next(video), (256, 144)) for _ in range(count + 1)])
    clip = torch.from_numpy(frames).permute(0, 3, 1, 2) / 127.5 - 1
    return clip[:-1], clip[1:]
