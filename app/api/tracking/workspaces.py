"""Maps projects to MLflow workspaces, which isolate their experiments, runs and models."""

from __future__ import annotations

import re
from hashlib import sha256

_VALID_NAME = re.compile(r"[a-z0-9][-a-z0-9]{0,61}[a-z0-9]")
_DEFAULT_WORKSPACE = "default"
_RESERVED = frozenset({_DEFAULT_WORKSPACE, "ajax-api", "api", "static-files", "workspaces"})


def workspace_of(project: str) -> str:
    """Returns a project's workspace name, hashing project names that MLflow would reject."""
    if not project:
        return _DEFAULT_WORKSPACE
    if _VALID_NAME.fullmatch(project) and project not in _RESERVED:
        return project
    return f"project-{sha256(project.encode()).hexdigest()[:12]}"
