"""Let the CPU compute each CUDA kernel of torch, in the device memory of `runtime.c`.

Copies between host and device, allocators, streams, events and device guards stay torch's own.
`sitecustomize` imports this module after torch; a program may import it for `read_counts`.
"""

import atexit
import ctypes
import warnings
from functools import cache, partial

import torch
from torch import Tensor

_COUNTERS = ("uploads", "downloads", "stream_waits", "pinned_bytes")
_WITHOUT_KERNEL = {
    "_efficientzerotensor",
    "_local_scalar_dense",
    "_pin_memory",
    "empty",
    "empty_strided",
    "is_pinned",
    "is_set_to",
    "record_stream",
    "resize_",
    "set_",
}
"""Operators for CUDA that launch no kernel, and stay as they are."""
_COMPOSITE = {"convolution", "convolution_backward", "copy_", "native_dropout"}
"""Operators that are replaced even if all devices share their code."""
_CPU = torch.device("cpu")
_runtime = ctypes.CDLL(None)


def read_counts():
    """Return the asynchronous copies and the waits for a stream so far, and the pinned bytes."""
    values = (ctypes.c_long * len(_COUNTERS)).in_dll(_runtime, "simulation_counts")
    return dict(zip(_COUNTERS, values, strict=True))


@cache  # which also keeps the library, and with it the kernels
def install_kernels():
    """Replace the kernels of all operators for CUDA, and turn off NVIDIA's libraries."""
    torch.cuda._device_count_nvml = lambda: -1  # it would count the real GPUs of this machine
    torch.backends.cudnn.enabled = False
    for kind in ("flash", "mem_efficient", "cudnn"):
        getattr(torch.backends.cuda, f"enable_{kind}_sdp")(False)
    library = torch.library.Library("aten", "IMPL")
    with warnings.catch_warnings(action="ignore"):  # of each replaced kernel
        for name, operator in _list_operators():
            kernel = _make_copy_kernel() if name == "copy_" else _make_kernel(operator)
            library.impl(name, kernel, "CUDA", allow_override=True)
    atexit.register(_runtime.simulation_finish)
    return library


def _list_operators():
    """Yield the name, with its overload, and the operator for all that launch kernels."""
    for qualified_name in torch._C._dispatch_get_all_op_names():
        namespace, _, name = qualified_name.partition("::")
        packet, _, overload = name.partition(".")
        if namespace != "aten" or packet in _WITHOUT_KERNEL or packet.startswith("_reshape"):
            continue
        has_kernel = torch._C._dispatch_has_kernel_for_dispatch_key(qualified_name, "CUDA")
        if has_kernel or name in _COMPOSITE:
            operator = getattr(getattr(torch.ops.aten, packet), overload or "default")
            if not operator.is_view:
                yield name, operator


def _view_on_host(tensor):
    """Return a CPU tensor in the memory of a CUDA `tensor`."""
    if not tensor.numel():
        return torch.empty(tensor.shape, dtype=tensor.dtype)
    storage = tensor.untyped_storage()
    memory = torch._C._construct_storage_from_data_pointer(
        storage.data_ptr(), _CPU, storage.nbytes()
    )
    view = torch.empty(0, dtype=tensor.dtype)
    return view.set_(memory, tensor.storage_offset(), tensor.shape, tensor.stride())


def _map_values(function, value):
    if isinstance(value, list | tuple):
        return type(value)(_map_values(function, part) for part in value)
    return function(value)


class _Call:
    """One call of an operator: moves its arguments to the host, and its results back."""

    def __init__(self, takes_host_indices):
        self.devices = set()
        self._takes_host_indices = takes_host_indices
        self._tensors_by_view = {}

    def move_to_host(self, value):
        if isinstance(value, torch.device):
            self.devices.add(value)
            return _CPU
        if isinstance(value, torch.Generator):
            return None  # that of the CPU
        if not isinstance(value, Tensor):
            return value
        if not value.is_cuda:
            if value.ndim and value.numel() and not self._takes_host_indices:  # no mere number
                self.devices.add(value.device)
            return value
        self.devices.add(value.device)
        view = _view_on_host(value)
        self._tensors_by_view[id(view)] = value, view  # the view must keep its id
        return view

    def move_to_device(self, result):
        if not isinstance(result, Tensor):
            return result
        if id(result) in self._tensors_by_view:  # an argument that was written to
            target, _ = self._tensors_by_view[id(result)]
            if target.shape == result.shape:
                return target
            target.resize_(result.shape)
        else:
            target = torch.empty_like(result, device=next(iter(self.devices)))
        _view_on_host(target).copy_(result)
        return target


@cache
def _flag_tensor_parameters(operator):
    return [isinstance(entry.type, torch.TensorType) for entry in operator._schema.arguments]


def _compute_as_it_is(operator, *arguments, **keywords):
    """Torch passes the 8 of `tensor % 8` as a number, which needs another overload."""
    has_number_as_tensor = any(
        is_tensor and isinstance(value, int | float)
        for value, is_tensor in zip(arguments, _flag_tensor_parameters(operator), strict=False)
    )
    return (operator.overloadpacket if has_number_as_tensor else operator)(*arguments, **keywords)


def _compute_softmax(operator, values, dim, half_to_float):
    return operator(values.float() if half_to_float else values, dim, False)


def _compute_softmax_gradient(operator, gradient, output, dim, input_dtype):
    return operator(gradient, output, dim, gradient.dtype).to(input_dtype)


_ADAPTERS = {
    "aten::_softmax": _compute_softmax,
    "aten::_log_softmax": _compute_softmax,
    "aten::_softmax_backward_data": _compute_softmax_gradient,
    "aten::_log_softmax_backward_data": _compute_softmax_gradient,
}
"""For operators that convert between fp16 and fp32 on CUDA, but not on the CPU."""


def _make_kernel(operator):
    takes_host_indices = "index" in operator.name()
    compute = partial(_ADAPTERS.get(operator.name(), _compute_as_it_is), operator)

    def compute_on_host(*arguments, **keywords):
        call = _Call(takes_host_indices)
        with (
            torch._C._DisableTorchDispatch(),
            torch._C.DisableTorchFunction(),
            torch._C._DisableAutocast(),
        ):
            arguments = _map_values(call.move_to_host, arguments)
            keywords = {key: _map_values(call.move_to_host, keywords[key]) for key in keywords}
            if len(call.devices) > 1:
                raise RuntimeError(
                    f"{operator}: Expected all tensors to be on the same device, found "
                    f"{call.devices}"
                )
            return _map_values(call.move_to_device, compute(*arguments, **keywords))

    return compute_on_host


def _make_copy_kernel():
    """Return a `copy_` that leaves copies between devices to torch and the runtime."""
    copy_between_devices = torch.library.get_kernel("aten::copy_", "CUDA")
    cuda_keys = torch._C.DispatchKeySet(torch._C.DispatchKey.CUDA)

    def copy(target, source, non_blocking=False):
        if not isinstance(source, Tensor):
            return target.fill_(source)
        if target.device != source.device:
            return copy_between_devices.call_boxed(cuda_keys, target, source, non_blocking)
        _view_on_host(target).copy_(_view_on_host(source))
        return target

    return copy
