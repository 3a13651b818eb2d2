"""Loading the published recipes from an exact store, against loading them from its files.

    vsodpipe pack DAVIS_train --size native --compression jpeg --out exact.zarr
    python benchmarks/exact_store.py DAVIS_train exact.zarr ianet smcf dpa:finetune a2s:c

Both forms take turns on one thread, with the files in the page cache. The script fails if a sample
differs.
"""

import argparse
import time

import numpy as np
import torch
from torch.utils.data import DataLoader

import vsodpipe as vp
from vsodpipe.runtime import allocator


def compare_forms(files: str, store: str, recipe: str, batches: int) -> None:
    """Print the CPU time of a sample of a `recipe`, which is NETWORK or NETWORK:STAGE."""
    network, _, stage = recipe.partition(":")
    loaders = []
    for source in (files, store):
        dataset = vp.VideoDataset.from_recipe(network, source, stage=stage or None)
        order = np.random.default_rng(0).permutation(len(dataset)).tolist()
        loaders.append(iter(DataLoader(dataset, 4, sampler=order)))  # which does not read ahead
    seconds = np.zeros((batches, 2))
    for number in range(batches):
        tensors = []
        for form, loader in enumerate(loaders):
            torch.manual_seed(number)
            started = time.process_time()
            batch = next(loader)
            seconds[number, form] = time.process_time() - started
            tensors.append({key: value for key, value in batch.items() if torch.is_tensor(value)})
        torch.testing.assert_close(*tensors, rtol=0, atol=0)
    from_files, from_store = 1e3 * np.median(seconds, axis=0) / 4
    print(
        f"{recipe:14} equal; {from_files:.1f} CPU ms a sample from files, {from_store:.1f} from "
        f"the store (x {from_store / from_files:.2f})"
    )


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("files", help="a dataset of image files")
    parser.add_argument("store", help="its exact store")
    parser.add_argument("recipes", nargs="+")
    parser.add_argument("--batches", type=int, default=20)
    options = parser.parse_args()
    torch.set_num_threads(1)
    allocator.reuse_memory()  # as `train` does
    for recipe in options.recipes:
        compare_forms(options.files, options.store, recipe, options.batches)


if __name__ == "__main__":
    main()
