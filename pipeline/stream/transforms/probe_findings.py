"""The result of `probe.probe_transform`, which tests a user's transform, and its description.

A key of a sample, such as `gt`, is *misaligned* if the transform moves its pixels differently from
the frame's. Flow is *unadapted* if its directions or lengths do not follow the transform.
"""

from dataclasses import dataclass, field


@dataclass
class Findings:
    """The keys of a transform's result that do not fit its frames."""

    frame_key: str = "img"
    """The key of the frames."""
    misaligned: set[str] = field(default_factory=set)
    """Keys whose pixels went elsewhere."""
    unadapted: set[str] = field(default_factory=set)
    """Keys of flow that no longer shows the motion of the frames."""
    is_complete: bool = True
    """False if the patches of a trial were too small or hidden to show the directions of flow."""
    reorders_frames: bool = False
    """Whether a clip kept its length, but a frame went to another position."""
    obstacle: str = ""
    """Why the transform could not be checked, if it could not."""

    def describe(self, *, has_frame_index: bool) -> str:
        """Return what the transform does wrong, with remedies; empty if nothing is proven."""
        parts = []
        if self.misaligned:
            parts.append(
                f"does not move {', '.join(sorted(self.misaligned))} together with "
                f"{self.frame_key}. Apply each geometric change to all keys at once, and return a "
                "new key as tv_tensors.Mask or tv_tensors.Image. RandAugment and its relatives "
                "move only the frame."
            )
        if unadapted := self.unadapted - self.misaligned:
            parts.append(
                f"flips, rotates, resizes or reverses {self.frame_key}, but does not adapt "
                f"{', '.join(sorted(unadapted))} to the new motion. Move flow with "
                "torchvision.transforms.v2, or with Tensor.flip and turn_flow=True; or adapt it "
                "yourself, with turn_flow=False, which also accepts unchanged colours."
            )
        if self.reorders_frames and has_frame_index:
            parts.append(
                "reorders the frames of a clip, but frame_index and frame_names keep their order, "
                "as do flow_valid and time. Choose the order in clip_sampler."
            )
        return " It also ".join(parts)
