"""What users vary on the way from their files to the metrics. `journey.py` says what each does."""

from sequences.combinations import Choice, Table

LAID_OUT = ("nested", "flat", "davis", "list")
"""Forms of data that are used where they are."""
IMPORTED = ("imported frames", "imported videos")
IN_DATA_ROOT = ("nested", "flat", "davis", *IMPORTED)
WITH_FLOW_FILES = ("flow", "flow and pack")
WITH_STORE = ("flow and pack", "pack --engine")
ONLY_DECODED = {"way": ("pack --engine",)}
NOT_EXPORTED = {"copy": ("none", "pack", "unpack")}
WITH_VECTORS = ("vectors", "both")
WITH_OBJECTS = ("IDs", "palette", "colours", "chosen values", "a file per object")
SELECTIONS = ("--video", "--sample", "frames", "no duplicates")

TABLE = Table(
    # The user's files
    form=Choice(
        *LAID_OUT,
        *IMPORTED,
        ("video files", ONLY_DECODED | {"reading": ("store",)}),
        (
            "write_store",
            ONLY_DECODED | {"reading": ("store",), "masks": ("0 and 1", "IDs"), "stride": (1,)},
        ),
    ),
    masks=Choice(
        *("white", "black", "0 and 1", "IDs", "palette", "colours", "alpha"),
        "chosen values",
        ("a file per object", {"form": (*IMPORTED, "video files")}),
    ),
    depth=Choice(
        False, (True, {"form": ("nested", "davis", "imported frames"), "way": WITH_FLOW_FILES})
    ),
    stride=Choice(
        1,
        ("import --stride", {"form": IMPORTED}),
        ("pack --stride", ONLY_DECODED | {"reading": ("store",)}),
        ("pack --fps", {"form": ("video files",)}),
    ),
    # Flow and stores
    way=Choice("flow", "flow and pack", "pack --engine"),
    # --map flow in place of --engine; a slow test adds the value "given to import"
    origin=Choice("engine", ("given to pack", ONLY_DECODED | {"stride": (1,)})),
    gap=Choice(1, 2, way=WITH_FLOW_FILES),
    tail=Choice("backward", "repeat", "zero", way=WITH_FLOW_FILES),
    colour=Choice("frame", "video", "radius:3", way=WITH_FLOW_FILES),
    image_format=Choice("png", "jpg", way=WITH_FLOW_FILES),
    vector_format=Choice("vectors", "flo", "kitti", way=WITH_FLOW_FILES),
    direction=Choice("forward", "both"),
    occlusion=Choice(False, True),
    size=Choice("native", "20x36", "short:18", "38x62", way=WITH_STORE),
    compression=Choice(
        *("raw", "lossless", "jpeg", "video"),
        ("hdf5", {"way": ("flow and pack",)}),
        way=WITH_STORE,
    ),
    stored_flow=Choice("images", "vectors", "both", way=WITH_STORE),
    update=Choice("none", "added video", "removed video", "corrected masks", "other frames"),
    # What is made of a dataset
    reading=Choice(
        ("files", {"way": WITH_FLOW_FILES}),
        ("automatic store", {"way": WITH_FLOW_FILES}),
        ("store beside files", {"way": ("flow and pack",), "form": IN_DATA_ROOT}),
        ("store", {"way": WITH_STORE}),
    ),
    selection=Choice("none", *SELECTIONS),
    copy=Choice(
        "none",
        ("pack", {"reading": ("store",)}),
        ("unpack", {"reading": ("store",), "stored_flow": ("images", "both"), "flow": ("images",)}),
        ("export", {"reading": ("files", "automatic store"), "flow": ("images",)}),
    ),
    hold_out=Choice(False, True),
    mixture=Choice(
        False, True, ("before the selection", {"selection": SELECTIONS, "copy": ("none",)})
    ),
    arrays=Choice(
        "none",
        ("objects", {"masks": WITH_OBJECTS, **NOT_EXPORTED}),
        ("import --map", {"form": IMPORTED, **NOT_EXPORTED}),
        ("pack --map", {"reading": ("store",)}),
    ),
    # Training
    sample=Choice("frames", "clips", "clips at a step", "groups", "references"),
    flow=Choice(
        "images",
        (
            "vectors",
            {
                "reading": ("automatic store", "store beside files", "store"),
                "stored_flow": (*WITH_VECTORS, None),
            },
        ),
        (
            "vectors of both directions",
            ONLY_DECODED | {"direction": ("both",), "stored_flow": WITH_VECTORS},
        ),
    ),
    features=Choice(False, (True, {"reading": ("automatic store", "store")})),
    flip=Choice(False, True),
    normalisation=Choice(False, True),
    stages=Choice(1, 2),
    interruption=Choice(
        *("none", "train", "test"),
        ("flow", {"way": WITH_FLOW_FILES}),
        ("pack", {"way": WITH_STORE}),
    ),
    # Inference and evaluation
    inference=Choice("default", "--batch", "stretched", "resized first", "own shape"),
    prediction=Choice("none", "frames", "video file with a cut"),
    maps=Choice("as written", "0 and 1", "palette", "flat RGB", "zip", "half size"),
    protocol=Choice("davis16", "davsod", "pysod", "a2s", "fbms", "ytobj"),
)
