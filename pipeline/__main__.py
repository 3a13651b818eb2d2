"""The program `vsodpipe`, or `python -m vsodpipe`: all commands, run locally or on a server."""

import os
import sys

# Older versions of torch lack some operations on Apple's GPUs, such as antialiased resizing. With
# this, which is read when torch is imported, it runs them on the CPU and warns.
os.environ.setdefault("PYTORCH_ENABLE_MPS_FALLBACK", "1")

try:
    from vsodpipe.cli.app import app
    from vsodpipe.cli.main import main, program
    from vsodpipe.service import command
except KeyboardInterrupt:  # Ctrl-C right after the start
    print("error: interrupted. Run the same command again.", file=sys.stderr)
    sys.exit(130)

__all__ = ["app", "main", "program"]

command.add_server_option()

if __name__ == "__main__":
    program()
