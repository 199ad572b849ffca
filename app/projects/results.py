"""Results of the operations that compare and undo changes."""

from typing_extensions import TypedDict

from tondo.app.catalog.results import ChangeSet, ResourceDiff


class ProjectDiff(TypedDict):
    """What applying would change, field by field, at a ``position`` of the catalog."""

    changes: list[ResourceDiff]
    warnings: list[str]
    position: int


class UndoResult(ChangeSet):
    """The changes that restore an earlier ``generation`` of a resource."""

    generation: int
    fields: list[ResourceDiff]
