"""Determines the current project from the environment or working directory."""

from __future__ import annotations

import os
from pathlib import Path

import yaml

from tondo.app.installation.variables import PROJECT_VARIABLE
from tondo.features.system.project_folders import PROJECT_FILES
from tondo.features.values.yaml_text import StrictYamlLoader


def detect_project(folder: Path | None = None) -> str:
    """Returns the name of the project that contains ``folder``, or "" if there is none.

    By default, uses the project environment variable and then the working directory.
    """
    if folder is None and (project := os.environ.get(PROJECT_VARIABLE)):
        return project
    try:
        start = folder or Path.cwd()
        for folder in (start, *start.parents):
            for file in PROJECT_FILES:
                if (folder / file).is_file():
                    return _read_project_name(folder / file)
    except (OSError, UnicodeDecodeError, yaml.YAMLError):
        pass  # `tondo apply` reports the error
    return ""


def _read_project_name(file: Path) -> str:
    for document in yaml.load_all(file.read_text(encoding="utf-8"), StrictYamlLoader):
        if isinstance(document, dict) and document.get("kind") == "Project":
            metadata = document.get("metadata")
            return str(metadata.get("name", "")) if isinstance(metadata, dict) else ""
    return ""
