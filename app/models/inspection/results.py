"""Result types for a version's evaluation and test rows, and for comparisons of runs."""

from typing import Any, TypedDict

from tondo.training.results import PartitionResult

ROW_INDEX = "__row"
"""The column with each explained row's index among the test rows."""


class InputImportance(TypedDict):
    """A model column's importance. A measure is null if it is not available for the model."""

    feature: str
    permutation: float | None
    shap: float | None
    gain: float | None
    direction: str


class SegmentMetrics(TypedDict):
    """The metrics of a part of the test rows. ``margin`` is the primary metric's, at 95%."""

    segment: str
    rows: int
    margin: float | None
    metrics: dict[str, float | None]


class VersionEvaluation(TypedDict):
    """A version's importances, largest first, and its segments, starting with ``all``."""

    version: str
    metric: str
    importances: list[InputImportance]
    segments: list[SegmentMetrics]
    partitions: list[PartitionResult]


class WrittenTestRows(TypedDict):
    """A file of test rows. Contributions are in ``unit``, or if it is empty in the prediction's."""

    version: str
    rows: int
    unit: str
    out: str


class RunChanges(TypedDict):
    """How a run differs from the first one.

    ``added``, ``removed`` and ``changed`` are features. ``parameters`` has the run's own values,
    null for a default. ``fields`` names the other fields of the model that differ.
    """

    added: list[str]
    removed: list[str]
    changed: list[str]
    parameters: dict[str, Any]
    fields: list[str]


class ComparedRun(RunChanges):
    """A run's metrics on the ``rows`` that all compared runs share, of its own ``testRows``.

    ``difference`` is its ``value`` minus the first run's, and ``low`` and ``high`` bound its 95%
    interval. They are null for the first run.
    """

    version: str
    run: str
    metric: str
    value: float | None
    difference: float | None
    low: float | None
    high: float | None
    verdict: str
    rows: int
    testRows: int
    metrics: dict[str, float | None]
    notes: list[str]


class ComparedRuns(TypedDict):
    """The compared runs, in the order of the request."""

    runs: list[ComparedRun]
