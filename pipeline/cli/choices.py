"""Fixed choices of options.

They are repeated here because importing the modules that define them would slow down --help; a
test compares both. Repeatable options need an enum, since typer does not accept lists of literals.
"""

from enum import StrEnum
from typing import Literal

Direction = Literal["forward", "backward", "both"]
Tail = Literal["backward", "repeat", "zero", "none"]
Cuts = Literal["auto", "none"]
Preset = Literal["ultrafast", "fast", "medium"]
Precision = Literal["fp32", "tf32", "bf16", "fp16"]
Container = Literal["zarr", "hdf5"]
Compression = Literal["raw", "lossless", "jpeg", "small", "video"]
StoredFlow = Literal["images", "vectors", "both"]
Layout = Literal["dpa", "tmo", "ianet", "a2s", "smcf", "davsod"]
Crf = Literal["dss", "a2s"]
Protocol = Literal[
    "davis16", "davsod", "pysod", "a2s", "fbms", "ytobj", "tmo", "davis17", "davis17-unsupervised"
]
Frames = Literal["trim", "inner", "all", "non-empty"]
MasksAs = Literal["white", "black", "objects", "alpha", "auto"]
Table = Literal["table", "json", "csv", "markdown", "latex"]


class FlowFormat(StrEnum):
    """File formats of `flow --format`."""

    JPG = "jpg"
    PNG = "png"
    FLO = "flo"
    KITTI = "kitti"
    VECTORS = "vectors"


class Log(StrEnum):
    """Loggers of `train --log`."""

    TENSORBOARD = "tensorboard"
    WANDB = "wandb"
    MLFLOW = "mlflow"
