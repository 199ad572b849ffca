"""Writes a new project's ``.gitignore``."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

_DATA_IGNORE_RULES = """\
# Your data, which can be large or confidential. `ray job submit` skips it too, unless you set
# RAY_RUNTIME_ENV_IGNORE_GITIGNORE=1.
/data/
/raw/
/init-report.txt

"""
_STATE_IGNORE_RULES = """\
# Tondo's local state: the lake, models and API keys
.tondo/

# Python
__pycache__/
.pytest_cache/
.venv/
"""


def write_gitignore(folder: Path, *, has_own_data: bool) -> None:
    """Writes a .gitignore for local state and user data, unless one already exists.

    The sample data of a template is not ignored, so that a clone or a Ray job can deploy it.
    """
    with suppress(FileExistsError), (folder / ".gitignore").open("x", encoding="utf-8") as file:
        file.write(
            _DATA_IGNORE_RULES + _STATE_IGNORE_RULES if has_own_data else _STATE_IGNORE_RULES
        )
