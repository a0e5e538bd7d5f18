"""Print each dependency of pyproject.toml, extras included, pinned to its lower bound."""

import tomllib
from itertools import chain
from pathlib import Path

project = tomllib.loads(Path("pyproject.toml").read_text(encoding="utf-8"))["project"]
for requirement in chain(project["dependencies"], *project["optional-dependencies"].values()):
    if "python_version >=" not in requirement:  # this runs on the oldest Python
        print(requirement.partition(";")[0].replace(">=", "=="))
