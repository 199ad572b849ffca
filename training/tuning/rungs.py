"""Turns a trial's progress reports into the points at which trials are compared."""

from __future__ import annotations

import math

from tondo.features.values.number_text import format_score
from tondo.training.canvas import CanvasModel
from tondo.training.definition.metrics import AnyMetric, is_higher_better
from tondo.training.progress import Progress

REDUCTION_FACTOR = 3
"""One in this many trials passes a comparison, and then trains this many times as long."""


class Curve:
    """The best value of a job's metric after each reported round.

    Attributes:
        points: (round, best value so far) pairs.
        reason: Why the trial would be stopped at the last point.
    """

    def __init__(self, metric: AnyMetric) -> None:
        self.points: list[tuple[int, float]] = []
        self.reason = ""
        self._metric, self._best = metric, math.nan

    def add(self, progress: Progress) -> None:
        """Takes note of a report."""
        if self._update(progress):
            self._add_point(progress.done, self._best, progress)

    def _update(self, progress: Progress) -> bool:
        """Keeps the best value. Returns whether the report has one."""
        value = float(progress.numbers.get(str(self._metric), math.nan))
        if not math.isfinite(value):
            return False
        pick_best = max if is_higher_better(self._metric) else min
        self._best = pick_best(value, self._best)  # a NaN in second place is never picked
        return True

    def _add_point(self, position: int, value: float, progress: Progress) -> None:
        self.points.append((position, value))
        self.reason = (
            f"{self._metric} {format_score(self._best)} in round {progress.done} "
            "was too far behind other trials"
        )


class StepCurve(Curve):
    """The curve of a train step, which chooses its own number of rounds and how to report them.

    Its points are at the positions 1, 3, 9 and so on, and higher values are better. Position 1 is
    the first report, or a ninth of the rounds if the step says how many there will be.
    """

    def __init__(self, model: CanvasModel) -> None:
        super().__init__(model.stopping_metric)
        self._metrics = [model.stopping_metric, model.metric]
        self._count = self._interval = 0
        self._done: float = -1

    def add(self, progress: Progress) -> None:
        """Takes note of a report that has the early stopping metric or the primary metric."""
        if not (metrics := [each for each in self._metrics if str(each) in progress.numbers]):
            return
        self._metrics = metrics[:1]
        self._metric = metrics[0]
        if progress.done < self._done or 0 < progress.total <= progress.done:
            # The first training has ended. Those after it begin at other times in other trials.
            self._done = math.inf
            return
        if progress.done == self._done:
            return
        if not self._count:
            self._interval = max(1, progress.total // max(progress.done, 1) // REDUCTION_FACTOR**2)
        self._count, self._done = self._count + 1, progress.done
        position = REDUCTION_FACTOR ** len(self.points)
        if self._update(progress) and self._count >= position * self._interval:
            gain = self._best if is_higher_better(self._metric) else -self._best
            self._add_point(position, gain, progress)
