"""Determines the current project from the environment or working directory."""

from __future__ import annotations

import os
from pathlib import Path

from tondo.app.installation.variables import PROJECT_VARIABLE
from tondo.features.values.project_file import read_project_section


def detect_project(folder: Path | None = None) -> str:
    """Returns the name of the project that contains ``folder``, or "" if there is none.

    By default, uses the project environment variable and then the working directory.
    """
    if folder is None and (project := os.environ.get(PROJECT_VARIABLE)):
        return project
    return str(read_project_section("metadata", folder).get("name", ""))
