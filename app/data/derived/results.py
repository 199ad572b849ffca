"""The result of deriving a table."""

from typing import Literal, NotRequired, TypedDict

from tondo.features.findings.finding import FindingData


class DerivedTable(TypedDict):
    """The result of one run of a derived table.

    ``rows`` is the table's size afterward, and ``pendingRows`` counts the rows that were withheld
    because they become available in the future. ``days`` is set if only some days were recomputed.
    ``inputs`` has the snapshot of each input table. ``check`` is None if nothing was computed.
    ``toMaterialize`` lists the online views that lack the new rows.
    """

    source: str
    table: str
    mode: Literal["unchanged", "incremental", "full"]
    reason: str
    snapshot: int
    rows: int
    addedRows: int
    removedRows: int
    pendingRows: int
    days: int | None
    inputs: dict[str, int]
    check: Literal["passed", "inconclusive", "skipped"] | None
    checkSummary: str
    findings: list[FindingData]
    toMaterialize: list[str]


class DeriveResult(DerivedTable):
    """The run of the requested table, and those of its derived inputs in ``upstream``.

    ``kept`` has the runs of earlier definitions that model versions still use.
    """

    upstream: list[DerivedTable]
    kept: NotRequired[list[DerivedTable]]


class RepairedView(TypedDict):
    """An online view that was loaded again, and why."""

    view: str
    reason: str
