"""The ``backtest`` field of a request to start a run."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Annotated

from tondo.app.errors import BadInput
from tondo.app.models.runs.service.request import BacktestOptions
from tondo.app.operations.fields import (
    Accepts,
    Duration,
    Internal,
    Option,
    Request,
    doc,
)
from tondo.app.times import parse_time_or_date
from tondo.features.definitions.periods import parse_months
from tondo.features.durations import parse_duration, parse_duration_or_zero
from tondo.training.splits import SPLIT_END_SETTINGS

Date = Annotated[str, Accepts("time_or_date", "TimestampLike | date"), Option(metavar="TIME")]


class Backtest(Request):
    """Backtest options; see ``tondo backtest``. The run's result then has a ``backtest``."""

    every: Annotated[Duration, doc("The time between retrainings, such as `7d` or `1mo`.")]
    start: Annotated[
        Date | None, doc("The first training date. Default: up to 12 periods back.", alias="from")
    ] = None
    end: Annotated[
        Date | None, doc("The end of the last period. Default: where the labels end.", alias="to")
    ] = None
    label_delay: Annotated[
        Duration | None, doc("The time until a label column is final, such as `30d` or `0s`.")
    ] = None
    predictions: Annotated[bool, doc("Keep the scored rows for download."), Internal()] = False
    applied: Annotated[
        bool, doc("Use the applied features, even if those in `code` differ."), Internal()
    ] = False

    def to_options(self, settings: Collection[str], *, has_code: bool) -> BacktestOptions:
        """Parses the options. Raises BadInput if they are invalid, or conflict with a setting."""
        for name in sorted({*settings} & {*SPLIT_END_SETTINGS}):
            raise BadInput(
                f"{name} does not apply to a backtest, which moves the split to each date",
                "Remove it, and choose the dates with --from and --to.",
            )
        start, end = (None if t is None else parse_time_or_date(t) for t in (self.start, self.end))
        if start is not None and end is not None and end <= start:
            raise BadInput("the backtest must end after it starts", "Choose a --to after --from.")
        delay = None if self.label_delay is None else parse_duration_or_zero(self.label_delay)
        every = parse_months(self.every) or parse_duration(self.every)
        return BacktestOptions(
            every,
            start,
            end,
            delay,
            self.predictions,
            _is_date(self.start),
            _is_date(self.end),
            tests_project=has_code and not self.applied,
        )


def _is_date(text: str | None) -> bool:
    return bool(re.fullmatch(r"\d{4}-\d{2}-\d{2}", text or ""))
