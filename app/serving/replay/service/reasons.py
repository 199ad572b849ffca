"""The reasons why a logged prediction is not reproduced, and their counts."""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum

import pyarrow as pa

from tondo.app.data.features import request_ids
from tondo.app.serving.replay.results import ReplayReproduction, UnreproducedRows

_MAX_EXAMPLES = 5


class Reason(Enum):
    """A cause and its description. Of several causes in one row, the first is reported."""

    UNEXPLAINED = "No known cause explains the difference. It may be a bug, or damaged data."
    FALLBACK = (
        "The fallback model responded, for this deployment or another one with the same fallback."
    )
    MISSING_VERSION = "The version's package was pruned or lost. See: tondo models rebuild"
    UNAVAILABLE = "The features can no longer be computed."
    SUBSTITUTE = (
        "The store failed, was too stale, or was ahead of the request's time, so defaults, "
        "snapshots or errors were served."
    )
    ERASED = "Rows of other entities have since been erased from a table that the features read."
    REPLACED = "Rows of a table were replaced after the view was materialized."
    EXPIRED = "The windows reach further back than keep= of their source."
    BACKFILL = "Rows were backfilled, and it is no longer known which of them the store had."
    EXTERNAL = "The features read an external table, whose earlier contents are unknown."
    SNAPSHOT_EXPIRED = (
        "The snapshot of the external table that was served has expired, or the streamed events "
        "that followed it have."
    )
    FUNCTION = (
        "A Python function now gives other results. It must not depend on the clock, the batch, "
        "earlier calls or undeclared files."
    )
    NON_FINITE = "A request field may have been NaN or infinite, which the log stores as null."
    MODEL_CODE = "The model's code now gives other predictions for the same features."
    ROUNDING = (
        "The features are equal, but the prediction differs in its last digits, as it can on other "
        "hardware or in a batch with other requests."
    )


class ReasonCounts:
    """Counts the rows that were not reproduced, and keeps a few request ids for each reason."""

    def __init__(self) -> None:
        self.entries: dict[Reason, UnreproducedRows] = {}

    def add(
        self, reason: Reason, log: pa.Table, features: Iterable[str] = (), detail: str = ""
    ) -> None:
        """Counts log rows, of which it needs ``request_id`` and ``row``."""
        if log.num_rows:
            entry: UnreproducedRows = {
                "reason": reason.name.lower(),
                "text": f"{reason.value} {detail}".strip(),
                "rows": log.num_rows,
                "features": sorted(features),
                "examples": request_ids(log.slice(0, _MAX_EXAMPLES)).unique().to_pylist(),
            }
            self._merge(reason, entry)

    def update(self, other: ReasonCounts) -> None:
        """Adds the counts of other rows."""
        for reason, entry in other.entries.items():
            self._merge(reason, entry)

    def rows(self, *reasons: Reason) -> int:
        """Returns the number of rows with one of these reasons."""
        return sum(self.entries[each]["rows"] for each in reasons if each in self.entries)

    def result(self, total_rows: int) -> ReplayReproduction:
        """Returns the summary, with the most frequent reason first."""
        return {
            "rows": total_rows,
            "reproduced": total_rows - self.rows(*Reason),
            "unexplained": self.rows(Reason.UNEXPLAINED),
            "reasons": sorted(self.entries.values(), key=lambda entry: -entry["rows"]),
        }

    def _merge(self, reason: Reason, entry: UnreproducedRows) -> None:
        total = self.entries.setdefault(reason, {**entry, "rows": 0})
        total["rows"] += entry["rows"]
        total["features"] = sorted({*total["features"], *entry["features"]})
        total["examples"] = [*dict.fromkeys(total["examples"] + entry["examples"])][:_MAX_EXAMPLES]
