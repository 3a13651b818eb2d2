"""Print the lower bounds of what users install, as constraints for pip: `torch==2.9`."""

import re
import tomllib
from pathlib import Path

EXTRAS = ("remote", "serve")

if __name__ == "__main__":
    text = (Path(__file__).parents[2] / "pyproject.toml").read_text(encoding="utf-8")
    project = tomllib.loads(text)["project"]
    extras = [line for extra in EXTRAS for line in project["optional-dependencies"][extra]]
    for line in (*project["dependencies"], *extras):
        print(re.sub(r"\[.*\]|,<[\d.]+", "", line).replace(">=", "=="))
