"""The report of a replay: the requests, their reproduction, and the candidate."""

from typing import Literal, NotRequired, TypedDict

from tondo.training.comparison.results import ReplayComparison

LOG_GAPS_NOTE = (
    "The log does not have failed requests, requests that supplied their own features (/v2), "
    "or erased entities."
)
"""The note that every replay has."""


class ReplayedVersion(TypedDict):
    """The logged predictions of one version in one arm."""

    version: int
    arm: str
    rows: int


class UnreproducedRows(TypedDict):
    """The predictions that one cause kept from being reproduced.

    ``reason`` is a stable code, such as ``erased`` or ``unexplained``. ``features`` are those whose
    values differ, and ``examples`` are request ids.
    """

    reason: str
    text: str
    rows: int
    features: list[str]
    examples: list[str]


class ReplayReproduction(TypedDict):
    """How many logged predictions, with all their features, were recomputed bit for bit."""

    rows: int
    reproduced: int
    unexplained: int
    reasons: list[UnreproducedRows]


class ReplayedFeature(TypedDict):
    """A feature that the candidate computes differently, or that was not served.

    With the freshness ``served``, it sees the events that the online store had for each request.
    With ``request``, it sees all events that were known at the time of the request.
    """

    feature: str
    change: Literal["new", "changed"]
    freshness: Literal["served", "request"]


class ReplayCandidate(TypedDict):
    """The model and definitions that the requests were replayed with.

    ``version`` is null for a model that was trained for this replay, and if each request kept the
    version that served it. ``not_replayed`` lists changes whose effect the comparison omits.
    """

    name: str
    version: int | None
    trained: bool
    features: list[ReplayedFeature]
    not_replayed: list[str]


class ReplayCheck(TypedDict):
    """One condition of the verdict. With ``warning``, it passes but deserves a reviewer's look."""

    check: str
    passed: bool
    warning: NotRequired[bool]
    text: str


class ReplayVerdict(TypedDict):
    """Whether all checks passed. The command exits with ``exit_code``: 0 if so, otherwise 1."""

    passed: bool
    exit_code: int
    checks: list[ReplayCheck]


class ReplayReport(TypedDict):
    """The result of a replay. ``candidate`` and ``comparison`` are null if it only reproduced.

    ``notes`` describe what the log lacks and which rows were skipped.
    """

    deployment: str
    family: str
    since: str
    until: str
    versions: list[ReplayedVersion]
    reproduction: ReplayReproduction
    candidate: ReplayCandidate | None
    comparison: ReplayComparison | None
    notes: list[str]
    verdict: ReplayVerdict
