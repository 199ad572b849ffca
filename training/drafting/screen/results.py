"""The columns and tables that passed the leakage checks."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from tondo.features.findings import Finding
from tondo.training.drafting.steps.running import JoinKeys
from tondo.training.drafting.tables import DraftColumn, Ints, Table


@dataclass(frozen=True, slots=True)
class Lookup:
    """The columns of an entity's latest row. Without any, only having a row counts.

    Attributes:
        time: The column from which on a row counts, or "" if it always does.
        rows: The index of the row that each sampled training row sees, or -1.
        end: The column at which a row stops counting, if some training rows are later than that.
    """

    join: JoinKeys
    table: Table
    time: str
    values: Sequence[DraftColumn]
    rows: Ints
    end: str = ""


@dataclass(frozen=True, slots=True)
class History:
    """The columns of an entity's earlier events."""

    join: JoinKeys
    table: Table
    time: str
    values: Sequence[DraftColumn]


@dataclass(frozen=True, slots=True, kw_only=True)
class Screened:
    """The columns that are known at prediction time. Names are as in options.

    Attributes:
        columns: Those of the main table.
        left_out: The reason for each excluded column.
        suspects: The excluded columns that may be leaks.
        unusable: The reason for each excluded table.
        scores: How much of the label each column explains alone.
    """

    columns: Sequence[DraftColumn]
    lookups: Sequence[Lookup]
    histories: Sequence[History]
    left_out: Mapping[str, str]
    suspects: Sequence[str]
    unusable: Mapping[str, str]
    scores: Mapping[str, float]
    findings: Sequence[Finding]
