"""Synthetic clips: rendered scenes with exact masks, and still images that are set in motion.

Read `clips` first.
"""

from vsodpipe.synthetic.clips import MadeClip, make_clip
from vsodpipe.synthetic.photographs import moving_photo, photo
from vsodpipe.synthetic.scenes import SCENES
from vsodpipe.synthetic.training import training_clip

__all__ = ["SCENES", "MadeClip", "make_clip", "moving_photo", "photo", "training_clip"]
