"""The outcomes of logged predictions, and why some have none."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import IntFlag, auto

import numpy as np
import pyarrow as pa

from tondo.app.monitoring.quality.results.quality import PendingOutcomes
from tondo.app.monitoring.quality.service.outcome_rows import match_tolerance
from tondo.app.times import format_time
from tondo.features.batch.queries import Ints, Mask
from tondo.features.durations import duration
from tondo.training.canvas import CanvasModel
from tondo.training.package.arrays import Floats


class OutcomeFlag(IntFlag):
    """A reason why an outcome is missing or doubtful. ``describe_outcomes`` explains each."""

    PENDING = auto()
    OVERDUE = auto()
    UNMATCHED = auto()
    UNTRIGGERED = auto()
    DISTANT = auto()
    AMBIGUOUS = auto()
    EXCLUDED = auto()
    UNCOVERED = auto()
    NEAR_HOLE = auto()


@dataclass(frozen=True, slots=True, eq=False)
class LoggedOutcomes:
    """The outcomes of a batch of predictions, in the same order.

    Attributes:
        labels: The labels, encoded as for training. Null unless they are complete.
        complete_at: When each label is or will be complete (UTC µs), or 0 if that is unknown.
        units: Predictions with the same number share an entity's events or a row, so a test of
            significance must not treat them as independent.
        flags: Each prediction's ``OutcomeFlag`` bits.
        weights: The weight of each prediction's row, unchecked and NaN without a row. None if the
            spine has no weight.
    """

    labels: pa.ChunkedArray
    complete_at: Ints
    units: Ints
    flags: Ints
    weights: Floats | None = None

    @property
    def is_known(self) -> Mask:
        """A mask of the predictions with an outcome."""
        return ~np.asarray(self.labels.is_null(nan_is_null=True), dtype=bool)

    @property
    def is_pending(self) -> Mask:
        """A mask of the predictions whose outcome is not complete yet."""
        return (self.flags & OutcomeFlag.PENDING).astype(bool)

    @property
    def counts(self) -> Counter[str]:
        """The number of predictions by the name of a flag."""
        return +Counter({str(f.name): int(np.count_nonzero(self.flags & f)) for f in OutcomeFlag})

    def take(self, indices: Ints) -> LoggedOutcomes:
        """Selects predictions by index."""
        return LoggedOutcomes(
            self.labels.take(indices),
            self.complete_at[indices],
            self.units[indices],
            self.flags[indices],
            None if self.weights is None else self.weights[indices],
        )

    def summarize_pending(self) -> PendingOutcomes:
        """Counts the pending outcomes, and says when they are due."""
        return summarize_pending(self.complete_at[self.is_pending])


def summarize_pending(due_times: Ints) -> PendingOutcomes:
    """Summarizes the times (UTC µs, 0 if unknown) at which pending outcomes are due."""
    if not len(due_times) or not due_times.all():
        return {"count": len(due_times), "first": None, "last": None}
    first, last = (format_time(int(time)) for time in (due_times.min(), due_times.max()))
    return {"count": len(due_times), "first": first, "last": last}


def concat_outcomes(parts: Sequence[LoggedOutcomes]) -> LoggedOutcomes:
    """Concatenates at least one batch."""
    weights = [part.weights for part in parts if part.weights is not None]
    return LoggedOutcomes(
        pa.chunked_array([c for part in parts for c in part.labels.chunks], parts[0].labels.type),
        np.concatenate([part.complete_at for part in parts]),
        np.concatenate([part.units for part in parts]),
        np.concatenate([part.flags for part in parts]),
        np.concatenate(weights) if weights else None,
    )


def describe_outcomes(model: CanvasModel, counts: Mapping[str, int]) -> list[str]:
    """Explains the ``counts`` of missing or doubtful outcomes, without any values from rows."""
    spine, tolerance = model.spine, duration(match_tolerance(model.spine))
    labels = spine.window_labels().values()
    sources = " and ".join(dict.fromkeys(label.source.name for label in labels)) or spine.place
    has_limit = spine.complete_until or any(label.complete_until for label in labels)
    advice = "move or remove complete_until=" if has_limit else "check that it is still loaded"
    reasons = {
        OutcomeFlag.OVERDUE: f"overdue, because the data of {sources} ends too early; {advice}",
        OutcomeFlag.UNMATCHED: f"no matching row in {spine.place}, so no outcome",
        OutcomeFlag.UNTRIGGERED: (
            f"no row of {spine.place} within {tolerance} of the request, so the label's window "
            "starts at the request, and any later event counts as an outcome"
        ),
        OutcomeFlag.DISTANT: (
            f"the outcome is from a row of {spine.place} more than {tolerance} later, which may "
            "belong to another request"
        ),
        OutcomeFlag.AMBIGUOUS: f"different rows of {spine.place} match equally, so no outcome",
        OutcomeFlag.EXCLUDED: "the row does not pass the spine's where=, so no outcome",
        OutcomeFlag.UNCOVERED: (
            f"the key is null, or the data of {sources} does not cover the window, so no outcome"
        ),
        OutcomeFlag.NEAR_HOLE: (
            f"the data of {sources} has an unusual gap in the window, so the outcome may be wrong"
        ),
    }
    return [
        f"{count:,} prediction{'s' * (count != 1)}: {reason}"
        for flag, reason in reasons.items()
        if (count := counts.get(str(flag.name), 0))
    ]
