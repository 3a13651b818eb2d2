"""Any model of timm as an encoder with maps at four strides. Importing timm takes seconds."""

import logging
import threading
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor, nn
from torch.nn.modules.module import register_module_module_registration_hook

from vsodpipe.errors import UsageError, WeightsError, similar
from vsodpipe.models.networks._backbones import CLASSIFIER_KEYS, MOBILEVITS, fetch_timm
from vsodpipe.models.networks._hub import load_strictly, read_state_dict
from vsodpipe.models.networks._strided_convolutions import protect_layers

log = logging.getLogger(__name__)

STRIDES = (4, 8, 16, 32)
_REMEDY = "Choose a model of timm such as mobilevit_s, resnet18 or convnext_tiny."
HEAD_MULTIPLE = 8
"""Before Ampere, fused attention in float16 needs heads whose width is a multiple of this."""


class PaddedAttention(nn.Module):
    """Takes the place of the `attention` of timm's MobileViT, with the same weights and result.

    Its heads have widths such as 36 and 60. Unless they are padded with zeros, a T4 or an RTX 2080
    Ti keeps every attention matrix for the backward pass.
    """

    def __init__(self, attention: Any) -> None:
        super().__init__()
        self.heads = attention.num_heads
        self.qkv = attention.qkv
        self.proj = attention.proj

    def forward(
        self, x: Tensor, attn_mask: Tensor | None = None, is_causal: bool = False
    ) -> Tensor:
        """Map tokens (N, L, C) to the same shape."""
        qkv = self.qkv(x).unflatten(-1, (3, self.heads, -1))
        width = qkv.shape[-1]
        if width % HEAD_MULTIPLE:
            qkv = F.pad(qkv, (0, -width % HEAD_MULTIPLE))
        q, k, v = qkv.permute(2, 0, 3, 1, 4).unbind()
        y = F.scaled_dot_product_attention(
            q, k, v, attn_mask=attn_mask, is_causal=is_causal, scale=width**-0.5
        )
        return self.proj(y.narrow(-1, 0, width).transpose(1, 2).flatten(2))


def check_name(name: str) -> None:
    """Raise UsageError unless `name` is a model of timm, with or without the tag of its weights."""
    if name in MOBILEVITS:
        return
    import timm

    known = timm.list_pretrained() if "." in name else timm.list_models()
    if name not in known:
        raise UsageError(f"unknown backbone {name!r}.{similar(name, known)} {_REMEDY}")


def build_encoder(name: str) -> nn.Module:
    """Return a model with random weights, for `encode_images`. Raises UsageError if it is unfit.

    `encoder.feature_info.channels()` are the channels of its maps.
    """
    with torch.device("cpu"):  # see `use_meta_device`
        import timm

    options = {"out_indices": (1, 2, 3, 4)} if name in MOBILEVITS else _choose_options(name)
    encoder = timm.create_model(name, features_only=True, **options)
    for block in list(encoder.modules()) if name.partition(".")[0] in MOBILEVITS else ():
        if isinstance(block, timm.models.vision_transformer.Block):
            block.attn = PaddedAttention(block.attn)
    protect_layers(encoder)
    return encoder


def _choose_options(name: str) -> dict[str, Any]:
    """Return the options that give a model any input size, and its last map of each stride."""
    import timm

    has_fixed_size = getattr(timm.get_pretrained_cfg(name), "fixed_input_size", False)
    options = {"strict_img_size": False} if has_fixed_size else {}
    try:
        levels = timm.create_model(name, features_only=True, **options).feature_info.info
    except (RuntimeError, TypeError, AttributeError, AssertionError) as error:
        reason = "takes only one size" if has_fixed_size else str(error).rstrip(".")
        raise UsageError(f"backbone {name}: {reason}. {_REMEDY}") from error
    indices = {level["reduction"]: index for index, level in enumerate(levels)}
    if not indices.keys() >= set(STRIDES):
        raise UsageError(
            f"backbone {name}: expected features at strides 4, 8, 16 and 32, got "
            f"{', '.join(map(str, indices))}. {_REMEDY}"
        )
    return {**options, "out_indices": tuple(indices[stride] for stride in STRIDES)}


def encode_images(encoder: Any, images: Tensor) -> list[Tensor]:
    """Map (N, 3, H, W) in 0..1, normalised as in its pretraining, to four maps (N, C, h, w)."""
    mean = encoder.pretrained_cfg["mean"]
    std = encoder.pretrained_cfg["std"]
    if any(mean) or set(std) != {1}:
        # with numbers, as a GPU would wait for the copy of a tensor
        channels = zip(images.unbind(1), mean, std, strict=True)
        images = torch.stack([(x - shift) / scale for x, shift, scale in channels], -1).movedim(
            -1, 1
        )
    is_channels_last = getattr(encoder, "output_fmt", None) == "NHWC"
    return [x.movedim(-1, 1) if is_channels_last else x for x in encoder(images)]


def load_weights(encoders: Iterable[Any], name: str, source: str) -> None:
    """Load a file, or for "imagenet" the pretrained weights of `name`, into every encoder."""
    encoders = list(encoders)
    hub_id = encoders[0].pretrained_cfg.get("hf_hub_id")
    if source == "imagenet" and not hub_id:
        raise WeightsError(
            f"backbone {name}: timm has no weights for it on Hugging Face. Use "
            "--backbone-weights FILE, or --backbone-weights none."
        )
    path = fetch_timm(hub_id) if source == "imagenet" else Path(source).expanduser()
    published = read_state_dict(path)
    expected = encoders[0].state_dict()
    state = _rename_keys(published, expected, name)
    if _list_shapes(state) != _list_shapes(expected):
        # Only now, as filters may take the weights of an encoder for those of another library.
        state = _rename_keys(_apply_filter(published, name), expected, name)
    for encoder in encoders:
        load_strictly(encoder, state, f"{path} as weights of {name}")


def _list_shapes(state: Mapping[str, Tensor]) -> dict[str, torch.Size]:
    return {key: tensor.shape for key, tensor in state.items()}


class _Filtered(Exception):
    """Stops timm when it is about to load weights, which are its argument."""


def _apply_filter(state: Mapping[str, Tensor], name: str) -> Mapping[str, Tensor]:
    """Return `state` as timm would load it, after the filter of the model's family.

    Filters drop outdated buffers, and rename the weights of the authors' own code. They are not
    public, and timm lets some families load incomplete weights. So the result is intercepted, and
    checked by the caller. Weights on which the filter fails are returned as they are.
    """
    import timm

    if not state:  # timm would download its own
        return state

    def intercept(_: nn.Module, filtered: Mapping[str, Tensor], *__: object) -> None:
        raise _Filtered(filtered)

    def watch_parent(parent: nn.Module, *_: object) -> None:
        if threading.current_thread() is thread:
            parent.register_load_state_dict_pre_hook(intercept)

    thread = threading.current_thread()
    source = {"state_dict": dict(state), "label_offset": 0}
    try:
        with (
            torch.random.fork_rng(devices=[]),
            register_module_module_registration_hook(watch_parent),
        ):
            timm.create_model(name, pretrained=True, pretrained_cfg_overlay=source)
    except _Filtered as stop:
        return dict(stop.args[0])
    except Exception:  # a filter raises anything for the weights of another model
        log.debug("timm cannot convert the weights of %s", name, exc_info=True)
    return state


def _rename_keys(
    state: Mapping[str, Tensor], expected: Iterable[str], name: str
) -> dict[str, Tensor]:
    """Return the weights of a classifier as an encoder names them, without those of its head.

    An encoder may have `stages_0` for `stages.0`, or keep the whole model as `model`.
    """
    import timm

    with torch.random.fork_rng(devices=[]):
        classifier = timm.create_model(name).state_dict()
    keys = list(expected)
    prefix = "model." if all(key.startswith("model.") for key in keys) else ""
    parts = {key.removeprefix(prefix).partition(".")[0] for key in keys}
    renamed = {}
    for key, tensor in state.items():
        forms = (key.removeprefix(prefix), key.replace(".", "_", 1))
        if own := next((form for form in forms if form.partition(".")[0] in parts), None):
            renamed[prefix + own] = tensor
        elif key not in classifier and not key.startswith(CLASSIFIER_KEYS):  # loading refuses it
            renamed[key] = tensor
    return renamed
