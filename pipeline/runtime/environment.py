"""The environment variables that change what vsodpipe does; the site lists them from here."""

import os
from typing import NamedTuple


class Variable(NamedTuple):
    """An environment variable."""

    name: str
    description: str

    def read(self) -> str:
        """Return its value, which is empty if it is not set."""
        return os.environ.get(self.name, "")


DATA = Variable("VSODPIPE_DATA", "The data root, unless --data is given (default: ./datasets).")
SERVER = Variable(
    "VSODPIPE_SERVER",
    "The address of a `vsodpipe serve` on which commands run, unless --server is given.",
)
TOKEN = Variable(
    "VSODPIPE_TOKEN",
    "The token that `vsodpipe serve` requires instead of making its own, and that clients send to "
    "it. Readers of stores and manifests send it only to the address in `VSODPIPE_SERVER`.",
)
PROGRESS = Variable(
    "VSODPIPE_PROGRESS", "With the value `json`, progress is printed as JSON lines."
)
DEBUG = Variable("VSODPIPE_DEBUG", "With any value, unexpected errors print their traceback.")
CACHE_HOME = Variable(
    "XDG_CACHE_HOME",
    "Its folder `vsodpipe` keeps the checksums of files, the results of `stats`, and what `train` "
    "derives from read-only stores (default: ~/.cache). You may delete that folder.",
)
STATE_HOME = Variable(
    "XDG_STATE_HOME",
    "Its folder `vsodpipe` keeps the tokens that `vsodpipe serve` has made, and your key to the "
    "files that you have sent with --server (default: ~/.local/state).",
)
IO_ENCODING = Variable(
    "PYTHONIOENCODING", "The encoding of output to a file or a pipe (default on Windows: UTF-8)."
)

VARIABLES = (
    *(DATA, SERVER, TOKEN, PROGRESS, DEBUG, CACHE_HOME, STATE_HOME, IO_ENCODING),
    # these are read by libraries
    Variable("TORCH_HOME", "Where RAFT's downloaded weights are kept (default: ~/.cache/torch)."),
    Variable(
        "HF_HOME",
        "Where the weights from the Hugging Face Hub are kept: DINOv2, SAM 2.1 and the ImageNet "
        "backbones (default: ~/.cache/huggingface).",
    ),
    Variable("HF_ENDPOINT", "The address of a mirror of the Hugging Face Hub."),
    Variable("HF_HUB_OFFLINE", "With the value 1, nothing is requested from the Hugging Face Hub."),
)
