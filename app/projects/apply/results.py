"""Result types for comparing, undoing and writing projects."""

from typing import NotRequired, TypedDict

from tondo.app.catalog.results import ChangeSet, ResourceDiff
from tondo.features.findings.finding import FindingData


class ProjectDiff(TypedDict):
    """The field-level changes that an apply would make at a catalog ``position``."""

    changes: list[ResourceDiff]
    findings: list[FindingData]
    position: int


class UndoResult(ChangeSet):
    """The changes that restore an earlier ``generation`` of a resource.

    ``nothingToDo`` is true if the resource already matches it, as after the same undo.
    """

    nothingToDo: NotRequired[bool]  # noqa: N815
    generation: int
    fields: list[ResourceDiff]


class WrittenProject(TypedDict):
    """A project that was written from objects. ``files`` are relative to ``folder``."""

    project: str
    folder: str
    files: list[str]
    findings: list[FindingData]
