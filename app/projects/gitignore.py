"""The ``.gitignore`` of a new project."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

_TEXT = """\
# Data, which can be large or confidential
/data/

# Tondo's local state: the lake, models and API keys
.tondo/

# Python
__pycache__/
.pytest_cache/
.venv/
"""


def write_gitignore(folder: Path) -> None:
    """Keeps a project's data and local state out of Git. An existing file stays as it is."""
    with suppress(FileExistsError), (folder / ".gitignore").open("x", encoding="utf-8") as file:
        file.write(_TEXT)
