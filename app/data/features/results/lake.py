"""Result types for lake operations. Timestamps are RFC 3339 in UTC."""

from typing import Literal, NotRequired, TypedDict


class ListedTable(TypedDict):
    """A lake table with its current size; ``changedAt`` is null if it has no snapshots."""

    table: str
    rows: int
    bytes: int
    files: int
    snapshots: int
    tags: int
    changedAt: str | None


class TableSnapshot(TypedDict):
    """A table snapshot. The row, file and byte counts are totals for the table."""

    snapshot: int
    at: str
    kind: str
    rows: int
    files: int
    bytes: int
    tags: list[str]


class MaintainedTable(TypedDict):
    """A table's maintenance result. A dry run reports only ``tagged`` and ``snapshots``.

    ``rows``, ``snapshots``, ``files`` and ``bytes`` are the amounts deleted. ``compacted`` and
    ``into`` are the file counts before and after compaction. ``busy`` is the reason why maintenance
    was postponed, if it was.
    """

    table: str
    rows: NotRequired[int]
    compacted: NotRequired[int]
    into: NotRequired[int]
    tagged: list[str]
    snapshots: int
    files: NotRequired[int]
    bytes: NotRequired[int]
    busy: NotRequired[str]


class PublishedTable(TypedDict):
    """A table and its ``name`` in the external catalog; ``problem`` is empty on success."""

    table: str
    name: str
    problem: str
    hint: str


class DerivedTableState(TypedDict):
    """When a table was last derived, why it is ``behind`` its inputs, and if it was ``checked``."""

    derivedAt: str | None
    caughtUpAt: NotRequired[str | None]
    completeUntil: NotRequired[str | None]
    behind: str | None
    checked: bool
    leakCheck: Literal["passed", "deferred", "inconclusive", "skipped"] | None
    inputSnapshots: dict[str, int]
