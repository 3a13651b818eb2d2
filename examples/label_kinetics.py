"""A table of attributes for the trimmed clips of Kinetics, from one of its published tables.

    python label_kinetics.py val.csv k400.csv
    vsodpipe pack k400 --attributes k400.csv --out k400.zarr

The published rows name whole videos, whereas a clip is called like ID_000417_000427.mp4.
"""

import argparse
import csv

parser = argparse.ArgumentParser(description="Give the rows of Kinetics the names of its clips.")
parser.add_argument("published", help="a table of Kinetics, such as val.csv")
parser.add_argument("out", help="the table to write")
arguments = parser.parse_args()

with open(arguments.published, newline="", encoding="utf-8") as published:
    rows = list(csv.DictReader(published))
with open(arguments.out, "w", newline="", encoding="utf-8") as table:
    writer = csv.writer(table)
    writer.writerow(["video", "label"])
    for row in rows:
        start, end = int(row["time_start"]), int(row["time_end"])
        writer.writerow([f"{row['youtube_id']}_{start:06d}_{end:06d}", row["label"]])
