"""Results of drift checks."""

from typing import NotRequired

from typing_extensions import TypedDict


class SourceFreshness(TypedDict):
    """When the newest event of a source arrived; null if the source is stale."""

    source: str
    newest: str | None
    stale: bool


class ColumnDrift(TypedDict):
    """A column compared with the training data; ``psiThreshold`` is null if it has no values.

    ``missing`` is the share of missing values, ``outside`` that of values unseen in training, and
    ``commonestNew`` that of the most frequent new category. Null means unknown.
    """

    column: str
    segment: str
    drifted: bool
    psi: float
    psiThreshold: float | None
    missing: float
    missingReference: float
    rows: int
    # Checks that earlier releases stored lack these.
    outside: NotRequired[float | None]
    outsideExpected: NotRequired[float | None]
    outsideThreshold: NotRequired[float]
    commonestNew: NotRequired[float | None]
    commonestNewThreshold: NotRequired[float]
    novelty: NotRequired[str]


class DriftOmissions(TypedDict):
    """Notes on the requests and columns that a check did not compare, if there are any."""

    leftOut: NotRequired[list[str]]


_Window = TypedDict("_Window", {"from": str, "until": str})


class DriftCheck(_Window, DriftOmissions):
    """A window compared with a version's training data; ``skipped`` columns had too few rows."""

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
    """A past drift check; ``unconfirmed`` columns drifted earlier and now had too few rows."""

    unconfirmed: NotRequired[list[str]]


class DriftRuleDecision(TypedDict):
    """A rule's decision after a drift check: ``Retrain`` or ``Hold``."""

    decision: str
    why: str


class MonitorAction(TypedDict):
    """With ``--act``, the run that a rule started; empty if none did."""

    run: NotRequired[str]


class MonitorCheck(DriftCheck, MonitorAction):
    """A drift check with each rule's decision; only ``tondo monitor check --act`` adds ``run``."""

    text: str
    rules: dict[str, DriftRuleDecision]
