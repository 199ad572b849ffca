"""Reads a project's file without loading the project."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Any

from tondo.features.system.project_folders import PROJECT_FILES


def read_project_section(name: str, path: Path | None = None) -> dict[str, Any]:
    """Returns the unvalidated ``metadata`` or ``spec`` of the project that contains a path, or {}.

    The default path is the working directory.
    """
    import yaml

    from tondo.features.values.yaml_text import StrictYamlLoader, yaml_source

    with suppress(OSError, UnicodeDecodeError, yaml.YAMLError):  # `tondo apply` reports the error
        start = Path(os.path.abspath(path or "."))
        files = (folder / file for folder in (start, *start.parents) for file in PROJECT_FILES)
        text = next((yaml_source(file) for file in files if file.is_file()), "")
        for document in yaml.load_all(text, StrictYamlLoader):
            if isinstance(document, dict) and document.get("kind") == "Project":
                return section if isinstance(section := document.get(name), dict) else {}
    return {}
