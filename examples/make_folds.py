"""A stratified split: deal the videos of each `label` of a store into five folds.

    python make_folds.py actions.zarr folds.csv
    vsodpipe pack actions.zarr --attributes folds.csv
    vsodpipe manifest actions.zarr --hold-out "fold == 0" --name stratified

Every class with two or more videos is then on both sides. The folds do not keep related videos
together, such as the groups of UCF101.
"""

import argparse
import csv
import random
from collections import Counter

import vsodpipe as vp

FOLDS = 5

parser = argparse.ArgumentParser(description="Deal the videos of each class into folds.")
parser.add_argument("store", help="a store whose videos have the attribute label")
parser.add_argument("out", help="the table to write")
arguments = parser.parse_args()

columns = vp.Store(arguments.store).read_attributes()
videos = sorted(zip(columns["video"], columns["label"], strict=True))
random.Random(0).shuffle(videos)
dealt = Counter()
with open(arguments.out, "w", newline="", encoding="utf-8") as table:
    writer = csv.writer(table)
    writer.writerow(["video", "fold"])
    for video, label in videos:
        writer.writerow([video, dealt[label] % FOLDS])
        dealt[label] += 1
