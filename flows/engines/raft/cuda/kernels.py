"""Triton kernels for all that RAFT does between two convolutions, each in one pass over memory.

They compute in float32. An image is channels-last, and may be a slice of the channels of a wider
one. Its channels, its offset and its *pitch*, the values from one pixel to the next, are multiples
of `GROUP`. Kernels get such numbers in groups, which tells the compiler that it can load vectors.

No size is a constant of a kernel, so each is compiled only once for a network and a precision.
"""

# mypy: disable-error-code="no-untyped-def"

import torch
import triton
import triton.language as tl
from torch import Tensor

from vsodpipe.flows.engines.raft.backend import SCALE, round_up

GROUP = 8
"""Channels that tensor cores need a multiple of."""
TILE = 64
"""Channels that one program takes."""
PIXELS = 32
"""Pixels that one program takes at once."""
WINDOWS = 8
"""The same for the kernels that have a window for each pixel."""

_GROUP = tl.constexpr(GROUP)
_TILE = tl.constexpr(TILE)
_SCALE = tl.constexpr(SCALE)


def add_bias(x: Tensor, bias: Tensor, relu: bool, shortcut: Tensor | None, out: Tensor) -> None:
    """Write `x + bias` to `out`, after a ReLU if asked, and a `shortcut` with another ReLU."""
    _launch_activation(x, bias, None, relu, shortcut, out)


def normalise(x: Tensor, eps: float, relu: bool, shortcut: Tensor | None, out: Tensor) -> None:
    """Do the same as `add_bias`, with instance norm in place of the bias."""
    batch, channels, h, w = x.shape
    rows = x.new_empty(batch, h, 2, channels, dtype=torch.float32)
    _measure_rows[batch * h, triton.cdiv(channels, TILE)](x, rows, w, channels // GROUP, PIXELS)
    _launch_activation(x, x, (*torch.var_mean(rows, 1, correction=0), eps), relu, shortcut, out)


def _launch_activation(
    x: Tensor,
    bias: Tensor,
    moments: tuple[Tensor, Tensor, float] | None,
    relu: bool,
    shortcut: Tensor | None,
    out: Tensor,
) -> None:
    batch, channels, h, w = x.shape
    unused = x.new_empty(0, dtype=torch.float32)
    _activate[triton.cdiv(h * w, 2 * PIXELS), triton.cdiv(channels, TILE), batch](
        *(x, bias, x if shortcut is None else shortcut, out, *(moments or (unused, unused, 0.0))),
        *(h * w, channels // GROUP, out.stride(3) // GROUP),
        *(int(moments is not None), int(relu), int(shortcut is not None), 2 * PIXELS),
    )


@triton.jit(do_not_specialize=["width", "groups"])
def _measure_rows(x, out, width, groups, PIXELS: tl.constexpr):
    """Write the mean and the variance of each channel in each row of `x` to `out`, (B, h, 2, C)."""
    channels = groups * _GROUP
    channel = tl.program_id(1) * _TILE + tl.arange(0, _TILE)
    is_channel = channel < channels
    row = tl.program_id(0).to(tl.int64)
    x += row * width * channels
    # Sums around a value of the row, since those around 0 would cancel out in flat areas.
    centre = tl.load(x + width // 2 * channels + channel, is_channel, 0.0).to(tl.float32)
    sums = tl.zeros((PIXELS, _TILE), tl.float32)
    squares = tl.zeros((PIXELS, _TILE), tl.float32)
    for start in range(0, width, PIXELS):
        pixel = start + tl.arange(0, PIXELS)[:, None]
        is_inside = (pixel < width) & is_channel[None, :]
        values = tl.load(x + pixel * channels + channel[None, :], is_inside).to(tl.float32)
        values = tl.where(is_inside, values - centre[None, :], 0.0)
        sums += values
        squares += values * values
    mean = tl.sum(sums, 0) / width
    out += row * 2 * channels + channel
    tl.store(out, centre + mean, is_channel)
    tl.store(out + channels, tl.maximum(tl.sum(squares, 0) / width - mean * mean, 0.0), is_channel)


@triton.jit(do_not_specialize=["pixels", "groups", "out_groups", "has_norm", "relu", "adds"])
def _activate(
    x, bias, shortcut, out, variances, means, eps,
    pixels, groups, out_groups, has_norm, relu, adds, PIXELS: tl.constexpr,
):  # fmt: skip
    """`variances` and `means`, (B, 2, C), are those of the results of `_measure_rows`."""
    channels = groups * _GROUP
    channel = tl.program_id(1) * _TILE + tl.arange(0, _TILE)[None, :]
    is_channel = channel < channels
    pixel = tl.program_id(0) * PIXELS + tl.arange(0, PIXELS)[:, None]
    is_inside = (pixel < pixels) & is_channel
    pixel = pixel + tl.program_id(2).to(tl.int64) * pixels
    values = tl.load(x + pixel * channels + channel, is_inside).to(tl.float32)
    if has_norm != 0:
        index = tl.program_id(2) * 2 * channels + channel
        between_rows = tl.load(variances + index, is_channel, 1.0)
        within_rows = tl.load(means + index + channels, is_channel, 1.0)
        values -= tl.load(means + index, is_channel)
        values *= tl.rsqrt(between_rows + within_rows + eps)
    else:
        values += tl.load(bias + channel, is_channel).to(tl.float32)
    if relu != 0:
        values = _apply_relu(values)
    if adds != 0:
        added = tl.load(shortcut + pixel * channels + channel, is_inside).to(tl.float32)
        values = _apply_relu(values + added)
    tl.store(out + pixel * (out_groups * _GROUP) + channel, values, is_inside)


@triton.jit
def _apply_relu(values):
    return tl.where(values < 0, 0.0, values)  # which keeps NaN


def reset_state(hidden: Tensor, inputs: Tensor, zr: Tensor, term: Tensor) -> None:
    """Write `hidden` times the reset gate to the first channels of `inputs`."""
    _launch_gate(hidden, inputs, zr, term, zr, hidden, is_update=False)


def update_state(hidden: Tensor, inputs: Tensor, zr: Tensor, term: Tensor, q: Tensor) -> Tensor:
    """Return the next state, and write it to the first channels of `inputs`."""
    out = torch.empty_like(hidden)
    _launch_gate(hidden, inputs, zr, term, q, out, is_update=True)
    return out


def _launch_gate(hidden: Tensor, inputs: Tensor, *others: Tensor, is_update: bool) -> None:
    batch, channels, h, w = hidden.shape
    _apply_gate[triton.cdiv(batch * h * w, PIXELS // 2),](
        *(hidden, inputs, *others, batch * h * w, int(is_update)),
        *(channels, triton.next_power_of_2(channels), inputs.shape[1], PIXELS // 2),
    )


@triton.jit(do_not_specialize=["pixels", "is_update"])
def _apply_gate(
    hidden, inputs, zr, term, q, out, pixels, is_update,
    C: tl.constexpr, LANES: tl.constexpr, INPUTS: tl.constexpr, PIXELS: tl.constexpr,
):  # fmt: skip
    pixel = tl.program_id(0).to(tl.int64) * PIXELS + tl.arange(0, PIXELS)[:, None]
    channel = tl.arange(0, LANES)[None, :]
    is_inside = (pixel < pixels) & (channel < C)
    gate_channel = channel + (1 - is_update) * C
    gate = tl.load(zr + pixel * (2 * C) + gate_channel, is_inside, 0.0).to(tl.float32)
    gate += tl.load(term + pixel * (3 * C) + gate_channel, is_inside, 0.0).to(tl.float32)
    gate = tl.sigmoid(gate)
    state = tl.load(hidden + pixel * C + channel, is_inside, 0.0).to(tl.float32)
    if is_update != 0:
        new = tl.load(q + pixel * C + channel, is_inside, 0.0).to(tl.float32)
        new += tl.load(term + pixel * (3 * C) + 2 * C + channel, is_inside, 0.0).to(tl.float32)
        state += gate * (2 * tl.sigmoid(2 * new) - 1 - state)  # with tanh(new)
        tl.store(out + pixel * C + channel, state, is_inside)
    else:
        state *= gate
    tl.store(inputs + pixel * INPUTS + channel, state, is_inside)


def look_up_windows(
    addresses: Tensor,
    row_length: int,
    volume_dtype: torch.dtype,
    centres: Tensor,
    levels: int,
    radius: int,
    dtype: torch.dtype,
) -> Tensor:
    """Return the windows around `centres`, (B, 2, h, w), with zeros in further channels.

    `addresses`, (B,), are those of each pair's volume. It has a row for each source pixel, with its
    products on all levels.
    """
    batch, _, h, w = centres.shape
    side = 2 * radius + 1
    channels = round_up(levels * side**2, GROUP)
    out = centres.new_empty(batch, h, w, channels, dtype=dtype)
    _look_up[triton.cdiv(h * w, WINDOWS), batch](
        *(addresses, centres.permute(0, 2, 3, 1).contiguous(), out, h, w, row_length),
        *(volume_dtype == torch.float16, levels, side, channels),
        *(triton.next_power_of_2(side**2), WINDOWS),
    )
    return out.permute(0, 3, 1, 2)


@triton.jit(
    do_not_specialize=["h", "w", "row_length"], do_not_specialize_on_alignment=["addresses"]
)
def _look_up(
    addresses, centres, out, h, w, row_length,
    IS_HALF: tl.constexpr, LEVELS: tl.constexpr, SIDE: tl.constexpr, CHANNELS: tl.constexpr,
    LANES: tl.constexpr, PIXELS: tl.constexpr,
):  # fmt: skip
    address = tl.load(addresses + tl.program_id(1))
    if IS_HALF:
        volume = address.to(tl.pointer_type(tl.float16))
    else:
        volume = address.to(tl.pointer_type(tl.float32))
    source = tl.program_id(0).to(tl.int64) * PIXELS + tl.arange(0, PIXELS)[:, None]
    is_source = source < h * w
    plane = volume + source * row_length
    pixel = source + tl.program_id(1) * h * w
    centre_x = tl.load(centres + 2 * pixel, is_source, 0.0)
    centre_y = tl.load(centres + 2 * pixel + 1, is_source, 0.0)
    # Neighbouring lanes read along x. In the result, y varies fastest, as in torchvision.
    lane = tl.arange(0, LANES)[None, :]
    is_point = is_source & (lane < SIDE * SIDE)
    out += pixel * CHANNELS
    for level in tl.static_range(LEVELS):
        height = h >> level
        width = w >> level
        x, right_share = _split_coordinate(centre_x / (1 << level))
        y, lower_share = _split_coordinate(centre_y / (1 << level))
        column = x + lane % SIDE - SIDE // 2
        line = y + lane // SIDE - SIDE // 2
        upper = _read_line(plane, column, line, height, width, right_share, is_point)
        lower = _read_line(plane, column, line + 1, height, width, right_share, is_point)
        channel = level * SIDE * SIDE + lane % SIDE * SIDE + lane // SIDE
        tl.store(out + channel, upper + (lower - upper) * lower_share, is_point)
        plane += height * width
    padding = LEVELS * SIDE * SIDE + tl.arange(0, _GROUP)[None, :]
    tl.store(out + padding, 0.0, is_source & (padding < CHANNELS))


@triton.jit
def _split_coordinate(coordinate):
    """Return the whole part and the rest. Far outside, the first is limited to fit an integer."""
    whole = tl.floor(coordinate)
    return tl.where(tl.abs(whole) < 32768, whole, 32768.0).to(tl.int32), coordinate - whole


@triton.jit
def _read_line(plane, column, line, height, width, right_share, is_point):
    """Interpolate between `column` and the next one, with zeros outside of the `plane`."""
    is_line = is_point & (line >= 0) & (line < height)
    point = plane + (line * width + column)
    left = tl.load(point, is_line & (column >= 0) & (column < width), 0.0).to(tl.float32)
    right = tl.load(point + 1, is_line & (column >= -1) & (column < width - 1), 0.0).to(tl.float32)
    return left + (right - left) * right_share


def upsample_flow(flow: Tensor, mask: Tensor) -> Tensor:
    """See `Backend.upsample_flow`."""
    batch, _, h, w = flow.shape
    out = flow.new_empty(batch, h * SCALE, w * SCALE, 2)
    vectors = flow.permute(0, 2, 3, 1).contiguous()
    pixels = batch * h * w
    _upsample[triton.cdiv(pixels, WINDOWS),](vectors, mask, out, pixels, h, w, WINDOWS)
    return out.permute(0, 3, 1, 2)


@triton.jit(do_not_specialize=["pixels", "h", "w"])
def _upsample(flow, mask, out, pixels, h, w, PIXELS: tl.constexpr):
    pixel = tl.program_id(0).to(tl.int64) * PIXELS + tl.arange(0, PIXELS)[:, None]
    is_pixel = pixel < pixels
    fine = tl.arange(0, _SCALE * _SCALE)[None, :]
    logits = mask + pixel * (9 * _SCALE * _SCALE) + fine
    largest = tl.load(logits, is_pixel, 0.0).to(tl.float32)
    for tap in tl.static_range(1, 9):
        logit = tl.load(logits + tap * _SCALE * _SCALE, is_pixel, 0.0).to(tl.float32)
        largest = tl.maximum(largest, logit)
    row = pixel // w
    x = pixel - row * w
    y = row % h
    total = tl.zeros_like(largest)
    u = tl.zeros_like(largest)
    v = tl.zeros_like(largest)
    for tap in tl.static_range(9):
        logit = tl.load(logits + tap * _SCALE * _SCALE, is_pixel, 0.0).to(tl.float32)
        weight = tl.exp(logit - largest)
        column = x + (tap % 3 - 1)
        line = y + (tap // 3 - 1)
        is_inside = is_pixel & (column >= 0) & (column < w) & (line >= 0) & (line < h)
        neighbour = flow + 2 * (pixel + (line - y) * w + column - x)
        total += weight
        u += weight * tl.load(neighbour, is_inside, 0.0)
        v += weight * tl.load(neighbour + 1, is_inside, 0.0)
    out += 2 * ((row * _SCALE + fine // _SCALE) * w * _SCALE + x * _SCALE + fine % _SCALE)
    tl.store(out, u * _SCALE / total, is_pixel)
    tl.store(out + 1, v * _SCALE / total, is_pixel)
