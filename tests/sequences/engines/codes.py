"""A flow engine whose vectors are the codes of both frames, as `sequences.world` draws them."""

import numpy as np

from vsodpipe.flows import MemoryPlan, pairwise, silent

ENGINES = {"codes": "for tests"}


class Codes:
    fingerprint = {"engine": "codes"}
    say = staticmethod(silent)

    def plan(self, height, width, direction="forward", gap=1):
        return MemoryPlan(batch=1, volume="none", bytes=24 * height * width)

    def clip(self, frames, direction="forward", gap=1):
        return pairwise(flow, frames, direction, gap, least=1)


def flow(frame, following):
    codes = [(image[4, 4::8, 0] > 125) @ (1 << np.arange(16)) for image in (frame, following)]
    return np.broadcast_to(np.float32(codes) / 64, (*frame.shape[:2], 2)).copy()


def create(name):
    return Codes()
