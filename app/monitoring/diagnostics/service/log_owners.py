"""Access control for logs: a line is visible to its project's members and to operators."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.chains import chains_by_model_name
from tondo.app.catalog.ownership import OwnershipHistory
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.features.durations import SECOND
from tondo.serving.arms.split import strip_arm_suffix
from tondo.serving.web.access import resource_from_path


class LogAccess:
    """Checks a caller's permission to read log entries written after ``since`` (UTC µs)."""

    def __init__(self, platform: MetadataStores, caller: Identity, since: int) -> None:
        self._caller = caller
        self._history: OwnershipHistory | None = None
        self._chain_parts: dict[str, list[str]] = {}
        if caller.may(Role.OPERATOR, ALL_PROJECTS):
            return
        with platform.catalog() as catalog:
            self._history = OwnershipHistory(catalog, since)
            chains = chains_by_model_name(catalog.resources("Chain"))
        for name, chain in chains.items():
            self._chain_parts[f"models/{name}"] = [
                f"models/{p['model']}" for p in chain.spec["parts"]
            ]

    def allows_line(self, line: Mapping[str, Any]) -> bool:
        """Returns whether the caller may read a process log line."""
        subject, timestamp = subject_of_line(line), round(line["time"] * SECOND)
        # A chain's traceback comes from one of its parts, which may belong to another project.
        return all(
            self._allows_subject(each, timestamp)
            for each in (subject, *self._chain_parts.get(subject, ()))
        )

    def allows_prediction(self, family: str, at: int) -> bool:
        """Returns whether the caller may read a model's prediction logged at timestamp ``at``."""
        chain = f"models/{family}"
        return self._allows_subject(
            chain if chain in self._chain_parts else f"ModelFamily/{family}", at
        )

    def _allows_subject(self, subject: str, timestamp: int) -> bool:
        if self._history is None:
            return True
        project = self._history.project_at(subject, timestamp)
        return bool(project) and self._caller.may(Role.VIEWER, project)


def subject_of_line(line: Mapping[str, Any]) -> str:
    """Returns the resource that a log line refers to, or an empty string.

    The request id is not used because clients choose it, so it can collide across projects.
    """
    if "path" in line:
        return resource_from_path(str(line["path"]))
    if "model" in line:
        return f"models/{strip_arm_suffix(str(line['model']))}"
    if "view" in line:  # its code may belong to another project than its stream
        return f"FeatureView/{str(line['view']).partition('@')[0]}"
    if "stream" in line:
        return f"streams/{line['stream']}"
    return str(line.get("resource", ""))
