"""Maps projects to MLflow workspaces, which isolate their experiments, runs and models."""

from __future__ import annotations

import re
from hashlib import sha256

_WORKSPACE_NAME_PATTERN = re.compile(r"[a-z0-9][-a-z0-9]{0,61}[a-z0-9]")
_DEFAULT_WORKSPACE = "default"
_RESERVED_NAMES = frozenset({_DEFAULT_WORKSPACE, "ajax-api", "api", "static-files", "workspaces"})


def workspace_for_project(project: str) -> str:
    """Returns a project's workspace name, hashing project names that MLflow would reject."""
    if not project:
        return _DEFAULT_WORKSPACE
    if _WORKSPACE_NAME_PATTERN.fullmatch(project) and project not in _RESERVED_NAMES:
        return project
    return f"project-{sha256(project.encode()).hexdigest()[:12]}"
