"""Checks for training-serving skew: recomputes served features offline and compares them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from tondo.app.data.features import flush_to_lake
from tondo.app.monitoring.quality import check_consistency
from tondo.examples.demo.report import DemoStepResult
from tondo.examples.demo.stage import SERVICE, DemoContext


@dataclass(frozen=True, slots=True)
class VerifyStepResult(DemoStepResult):
    """The result of recomputing served features at the stream positions they were read from.

    ``differences_at_q`` counts values that in-flight events would have changed. These reflect
    freshness and are not errors. ``gap`` summarizes the lag between the stream position and the
    request, in µs.
    """

    rows: int
    values: int
    mismatches: int
    differences_at_q: int
    gap: Mapping[str, float]
    landed: Mapping[str, int]

    @property
    def held(self) -> bool:
        """Whether at least one value was compared and all values matched."""
        return self.values > 0 and self.mismatches == 0

    @property
    def lines(self) -> tuple[str, ...]:
        """Report lines with the mismatch counts and the stream lag."""
        lag_summary = ", ".join(f"{name} {value / 1e3:,.1f} ms" for name, value in self.gap.items())
        return (
            f"{self.values:,} feature values from {self.rows:,} predictions recomputed offline: "
            f"{self.mismatches} mismatches",
            f"{self.differences_at_q:,} values would differ if in-flight events were included",
            *(
                [f"time from the last processed event to the request: {lag_summary}"]
                if lag_summary
                else []
            ),
        )


def verify(context: DemoContext) -> VerifyStepResult:
    """Commits streams and the prediction log to the lake, then runs ``tondo features check``."""
    context.advance("writing streams and predictions to the lake", 0, 0)
    library = context.platform.library()
    committed_rows = flush_to_lake(context.platform, library)
    return parse_check_result(
        check_consistency(context.platform, library, SERVICE, context.advance),
        committed_rows,
    )


def parse_check_result(
    check: Mapping[str, Any], committed_rows: Mapping[str, int]
) -> VerifyStepResult:
    """Converts the output of ``tondo features check`` to a step result."""
    return VerifyStepResult(
        rows=int(check["rows"]),
        values=int(check["values"]),
        mismatches=int(check["mismatches"]),
        differences_at_q=int(check["differences_at_q"]),
        gap={name: float(value) for name, value in check["gap"].items() if value is not None},
        landed=committed_rows,
    )
