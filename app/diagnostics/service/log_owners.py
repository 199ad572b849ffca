"""Decides who may read a log line: the members of the project that it is about, and operators."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from tondo.app.access.roles import EVERYWHERE, Identity, Role
from tondo.app.catalog.chains import chains_in
from tondo.app.catalog.ownership import OwnershipHistory
from tondo.app.installation.compose import Platform
from tondo.features.durations import SECOND
from tondo.serving.arms.split import model_of
from tondo.serving.web.access import subject_of


class LogAccess:
    """What a caller may read of all that was logged since a time (UTC µs)."""

    def __init__(self, platform: Platform, who: Identity, since: int) -> None:
        self._who = who
        self._history: OwnershipHistory | None = None
        self._parts: dict[str, list[str]] = {}
        if who.may(Role.OPERATOR, EVERYWHERE):
            return
        with platform.catalog() as catalog:
            self._history = OwnershipHistory(catalog, since)
            chains = chains_in(catalog.resources("Chain"))
        for name, chain in chains.items():
            self._parts[f"models/{name}"] = [f"models/{p['model']}" for p in chain.spec["parts"]]

    def allows_line(self, line: Mapping[str, Any]) -> bool:
        """Whether the caller may read a line of a process."""
        subject, at = subject_of_line(line), round(line["time"] * SECOND)
        # The traceback of a chain is that of one of its parts, which may be another project's.
        return all(self._allows(each, at) for each in (subject, *self._parts.get(subject, ())))

    def allows_prediction(self, family: str, at: int) -> bool:
        """Whether the caller may read what a model family or a chain answered at a time."""
        chain = f"models/{family}"
        return self._allows(chain if chain in self._parts else f"ModelFamily/{family}", at)

    def _allows(self, subject: str, at: int) -> bool:
        if self._history is None:
            return True
        project = self._history.project_at(subject, at)
        return bool(project) and self._who.may(Role.VIEWER, project)


def subject_of_line(line: Mapping[str, Any]) -> str:
    """What a line is about, by its fields; "" if they do not say.

    The request id is not used: clients choose it, so two projects can have the same.
    """
    if "path" in line:
        return subject_of(str(line["path"]))
    if "model" in line:
        return f"models/{model_of(str(line['model']))}"
    if "stream" in line:
        return f"streams/{line['stream']}"
    return str(line.get("resource", ""))
