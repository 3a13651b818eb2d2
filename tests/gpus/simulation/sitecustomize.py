"""Install the kernels of `simulated_gpus` as soon as a process has imported torch.

Python runs this file at its start, so workers and other child processes get the kernels too.
"""

import faulthandler
import sys
from importlib.machinery import PathFinder


class TorchFinder:
    """Finds torch as usual, and extends its import."""

    def find_spec(self, name, path, target=None):
        spec = PathFinder.find_spec(name, path) if name == "torch" else None
        if spec is None:
            return None
        import_torch = spec.loader.exec_module

        def import_with_kernels(module):
            import_torch(module)
            import simulated_gpus

            simulated_gpus.install_kernels()

        spec.loader.exec_module = import_with_kernels
        return spec


faulthandler.enable(all_threads=False)  # a fault of the runtime is a signal
sys.meta_path.insert(0, TorchFinder())
