"""A table of attributes for videos in a folder for each class, with the classes numbered from 0.

    python label_class_folders.py actions classes.csv
    vsodpipe pack 'actions/*/*.mp4' --attributes classes.csv --out actions.zarr

The pattern `*/*.mp4` below says which files are videos.
"""

import argparse
import csv
from pathlib import Path

parser = argparse.ArgumentParser(description="Label videos by the names of their folders.")
parser.add_argument("videos", type=Path, help="the folder with a subfolder for each class")
parser.add_argument("out", help="the table to write")
arguments = parser.parse_args()

files = sorted(arguments.videos.glob("*/*.mp4"))
classes = sorted({file.parent.name for file in files})
with open(arguments.out, "w", newline="", encoding="utf-8") as table:
    writer = csv.writer(table)
    writer.writerow(["video", "label"])
    writer.writerows((file, classes.index(file.parent.name)) for file in files)
