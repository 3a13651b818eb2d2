"""`vp.warp` on tensors; tests/pack/sources/test_backward_flow.py has it on samples."""

import numpy as np
import pytest
import torch

import vsodpipe as vp
from vsodpipe.errors import UsageError


@pytest.mark.parametrize("dtype", [torch.float32, torch.bfloat16, torch.uint8, torch.bool])
def test_whole_pixels_move_exactly(dtype):
    generator = torch.Generator().manual_seed(0)
    tensor = torch.randint(3, (2, 3, 1, 5, 600), generator=generator).to(dtype)
    flow = torch.tensor([2.0, -1.0]).view(2, 1, 1).expand(2, 3, 2, 5, 600)
    expected = tensor[..., [0, 0, 1, 2, 3], :][..., [*range(2, 600), 599, 599]]
    torch.testing.assert_close(vp.warp(tensor, flow), expected, atol=1e-3, rtol=0)
    assert vp.warp(tensor, flow, padding_mode="zeros")[..., 0, :].float().max() < 1e-3


@pytest.mark.parametrize("shape", [(5, 7), (5, 7, 3), (2, 5, 7), (2, 5, 7, 1)])
def test_arrays_come_back_as_arrays(shape):
    images = np.random.default_rng(0).integers(255, size=shape, dtype=np.uint8)[::-1]
    leading = shape[: shape.index(5)]
    flow = np.broadcast_to(np.float32([2, -1]), (*leading, 5, 7, 2))
    expected = images.take([0, 0, 1, 2, 3], len(leading))
    expected = expected.take([2, 3, 4, 5, 6, 6, 6], len(leading) + 1)
    for form in (flow, torch.tensor(flow), torch.tensor(flow).movedim(-1, -3), list(flow)):
        warped = vp.warp(images, form)
        assert warped.dtype == np.uint8 and np.array_equal(warped, expected)
    assert not vp.warp(images, flow, padding_mode="zeros").take(0, len(leading)).any()
    with pytest.raises(UsageError, match="with any channels last"):
        vp.warp(np.zeros((3, 5, 7)), flow)


def test_tensors_take_the_flow_of_optical_flow():
    tensors = torch.rand(3, 1, 5, 7, requires_grad=True)
    flow = np.random.default_rng(0).normal(size=(5, 7, 2)).astype(np.float32)
    vectors = torch.from_numpy(flow).permute(2, 0, 1)
    warped = vp.warp(tensors, flow)
    assert warped.requires_grad and warped.equal(vp.warp(tensors, vectors.expand(3, -1, -1, -1)))
    for form in (flow, flow.astype(float), torch.from_numpy(flow), vectors):
        for typed in (vp.Flow(form), vp.Flow(data=form)):
            assert type(typed) is vp.Flow and typed.dtype == torch.float32 and typed.equal(vectors)


def test_flow_keeps_images_as_bytes_and_refuses_the_units_of_a_store():
    images = np.arange(210, dtype=np.uint8).reshape(2, 3, 5, 7)
    for form in (images, list(images), np.moveaxis(images, 1, -1), torch.from_numpy(images)):
        typed = vp.Flow(form)
        assert typed.dtype == torch.uint8 and typed.equal(torch.from_numpy(images))
    stored = np.zeros((2, 5, 7), np.int16)
    for form in (stored, torch.from_numpy(stored)):
        with pytest.raises(vp.VsodpipeError, match="flow / 64"):
            vp.Flow(form)


def test_labels_are_not_mixed_unless_asked():
    labels = torch.tensor([[[0, 8]]])
    flow = torch.full((2, 1, 2), 0.25)
    assert vp.warp(labels, flow).tolist() == [[[0, 8]]]
    assert vp.warp(labels, flow, mode="bilinear").tolist() == [[[2, 8]]]


def test_both_arguments_get_gradients():
    generator = torch.Generator().manual_seed(0)
    tensors = torch.rand(2, 2, 3, 4, dtype=torch.float64, generator=generator, requires_grad=True)
    assert torch.autograd.gradcheck(lambda both: vp.warp(*both), tensors)


@pytest.mark.slow
def test_it_stays_on_the_device():
    flow = torch.zeros(1, 2, 4, 4, device="meta")
    assert vp.warp(flow, flow).is_meta


@pytest.mark.parametrize(
    "flow, message",
    [
        (torch.zeros(3, 4, 4), "flow='vectors'"),
        (torch.zeros(2, 4, 5), "the shape of flow"),
        (np.zeros((2, 4, 4), np.int16), "flow / 64"),
        (iter([np.zeros((4, 4, 2))]), r"list\(flows\)"),
        (torch.zeros(2, 4, 4, device="meta"), "Move it to cpu"),
    ],
)
def test_flow_that_does_not_fit_is_refused(flow, message):
    with pytest.raises(UsageError, match=message):
        vp.warp(torch.zeros(1, 4, 4), flow)


@pytest.mark.parametrize("dtype", [torch.int32, torch.int64])
def test_large_ids_stay_exact(dtype):
    ids = 2**30 + torch.arange(12, dtype=dtype).reshape(1, 3, 4)
    assert torch.equal(vp.warp(ids, torch.zeros(2, 3, 4)), ids)
