"""Result types for the diff and undo operations."""

from typing import NotRequired

from typing_extensions import TypedDict

from tondo.app.catalog.results import ChangeSet, ResourceDiff
from tondo.features.findings.finding import FindingData


class ProjectDiff(TypedDict):
    """The field-level changes that an apply would make at a catalog ``position``."""

    changes: list[ResourceDiff]
    warnings: list[str]
    findings: NotRequired[list[FindingData]]
    position: int


class UndoResult(ChangeSet):
    """The changes that restore an earlier ``generation`` of a resource."""

    generation: int
    fields: list[ResourceDiff]
