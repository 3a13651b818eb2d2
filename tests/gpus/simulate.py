"""Run a command with torch's CUDA build on two simulated GPUs, cuda:0 and cuda:1.

    python tests/gpus/simulate.py vsodpipe flow DAVIS_train --device cuda:1
    python tests/gpus/simulate.py python script.py

Allocators, streams, events and copies are torch's own, and the CPU computes the kernels. No copy
completes before the host waits for it. Reading a download too early is a segmentation fault, and
changing the source of an upload aborts the process. Both print the Python stack.

Environment variables change the GPUs:

    SIMULATED_GPU_FORBIDDEN=0,1      a context on these GPUs aborts the process
    SIMULATED_GPU_FULL=0             other programs fill these GPUs, so a context fails
    SIMULATED_GPU_BYTES=N            the memory of each GPU; by default 8 GiB
    SIMULATED_GPU_PINNED_BYTES=N     the host memory that can be pinned; by default any amount
    SIMULATED_GPU_CAPABILITY=75      the compute capability; by default 86, which has bf16

There is no cuDNN, CUDA graph, NCCL or timing. Kernels run at once, so a race between the kernels of
two streams stays hidden. It needs Linux, gcc and the pinned torch; else the exit code is 77.
"""

import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
from importlib.util import find_spec
from pathlib import Path

SIMULATION = Path(__file__).resolve().parent / "simulation"
CANNOT_RUN = 77
_TORCH_LIBRARIES = ("libtorch_cuda.so", "libc10_cuda.so", "libtorch_python.so")
_HEADER_FOLDERS = ("nvidia/cu13/include", "triton/backends/nvidia/include")


def find_obstacle():
    """Return why the simulation cannot run here, with a remedy; empty if it can."""
    if sys.platform != "linux":
        return "the simulated GPUs need Linux"
    if not (shutil.which("gcc") and shutil.which("nm")):
        return "the simulated GPUs need gcc and nm: install gcc"
    if re.search("[ :]", str(SIMULATION)):
        return "LD_PRELOAD takes no path with a space or a colon: move the clone"
    if not all(path.exists() for path in (*_list_torch_libraries(), *_list_header_folders())):
        return "the simulated GPUs need torch for CUDA 13: install the pinned one from PyPI"
    return ""


def make_environment():
    """Return the environment variables that give a new process the simulated GPUs."""
    additions = {"LD_PRELOAD": _build_runtime(), "PYTHONPATH": SIMULATION}
    return {
        name: os.pathsep.join(filter(None, [str(path), os.environ.get(name)]))
        for name, path in additions.items()
    }


def _find_site_packages():
    return Path(find_spec("torch").origin).parents[1]


def _list_torch_libraries():
    return [_find_site_packages() / "torch/lib" / name for name in _TORCH_LIBRARIES]


def _list_header_folders():
    return [_find_site_packages() / folder for folder in _HEADER_FOLDERS]


def _build_runtime():
    """Compile `runtime.c` once; return the library. What else torch imports just succeeds."""
    source = (SIMULATION / "runtime.c").read_text()
    symbols = subprocess.check_output(["nm", "-Du", *_list_torch_libraries()], text=True)
    imported = set(re.findall(r" (cuda[A-Z]\w+)", symbols)) - {"cudaGetErrorName"}
    missing = sorted(imported - set(re.findall(r"(cuda\w+)\(", source)))
    source += "".join(f"int {name}(void) {{ return cudaSuccess; }}\n" for name in missing)
    folder = SIMULATION / "__pycache__" / hashlib.sha256(source.encode()).hexdigest()[:12]
    library = folder / "libcuda.so.1"  # torch opens the driver by this name
    if not library.exists():
        folder.mkdir(parents=True, exist_ok=True)
        command = ["gcc", "-O1", "-shared", "-fPIC", f"-Wl,-soname,{library.name}"]
        command += [f"-I{headers}" for headers in _list_header_folders()]
        with tempfile.TemporaryDirectory(dir=folder) as scratch:  # several processes may build it
            draft = Path(scratch, library.name)
            subprocess.run([*command, "-o", draft, "-xc", "-"], input=source, text=True, check=True)
            draft.replace(library)
    return library


def main(command):
    if not command or command[0] in ("-h", "--help"):
        print(__doc__)
        return
    if obstacle := find_obstacle():
        print(obstacle, file=sys.stderr)
        sys.exit(CANNOT_RUN)
    if not shutil.which(command[0]):
        sys.exit(f"{command[0]}: no such program. For a script, put python before it.")
    os.execvpe(command[0], command, os.environ | make_environment())


if __name__ == "__main__":
    main(sys.argv[1:])
