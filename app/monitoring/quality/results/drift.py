"""Results of drift checks."""

from typing import NotRequired, TypedDict


class SourceFreshness(TypedDict):
    """A source's freshness. ``newest`` is its latest event's arrival time, or null if stale."""

    source: str
    newest: str | None
    stale: bool


class ColumnDrift(TypedDict):
    """Drift statistics for one column, relative to the training data.

    ``psiThreshold`` is null if the column has no values. ``missing`` is the fraction of missing
    values, ``outside`` is the fraction of values not seen in training, and ``commonestNew`` is the
    frequency of the most common new category. Null means unknown.
    """

    column: str
    segment: str
    drifted: bool
    psi: float
    psiThreshold: float | None
    missing: float
    missingReference: float
    rows: int
    # These fields are absent from results stored by earlier releases.
    outside: NotRequired[float | None]
    outsideExpected: NotRequired[float | None]
    outsideThreshold: NotRequired[float]
    commonestNew: NotRequired[float | None]
    commonestNewThreshold: NotRequired[float]
    novelty: NotRequired[str]


class DriftOmissions(TypedDict):
    """Notes on any requests and columns that were excluded from a drift check.

    ``sampledFrom`` is the number of rows in the window, if only a random sample was compared.
    """

    sampledFrom: NotRequired[int]
    leftOut: NotRequired[list[str]]


_Window = TypedDict("_Window", {"from": str, "until": str})


class DriftCheck(_Window, DriftOmissions):
    """The result of a drift check. ``skipped`` lists columns with too few rows to compare."""

    monitor: str
    family: str
    version: int
    rows: int
    missing: NotRequired[str]
    compared: int
    drifted: list[str]
    skipped: list[str]
    freshness: list[SourceFreshness]
    columns: list[ColumnDrift]


class RecordedDriftCheck(DriftCheck):
    """A stored drift check result.

    ``unconfirmed`` lists columns that drifted previously but had too few rows in this check.
    """

    unconfirmed: NotRequired[list[str]]


class DriftRuleDecision(TypedDict):
    """A rule's decision after a drift check: ``Retrain`` or ``Hold``."""

    decision: str
    why: str


class MonitorAction(TypedDict):
    """The training run that a rule started under ``--act``. Empty if no run was started."""

    run: NotRequired[str]


class MonitorCheck(DriftCheck, MonitorAction):
    """A drift check with each rule's decision; only ``tondo monitor check --act`` adds ``run``."""

    text: str
    rules: dict[str, DriftRuleDecision]
