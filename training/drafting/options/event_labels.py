"""Parses the options that define a label from events: --predict, --next, --every and --where."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from tondo.features.durations import DAY, HOUR, duration, parse_duration
from tondo.features.errors import BadInput

KINDS = ("event", "churn", "count")
"""The values of --predict that need no column."""
SUM_PREFIX = "sum:"


@dataclass(frozen=True, slots=True)
class EventOptions:
    """The label that the user requested, before its names are resolved.

    Attributes:
        kind: One of ``KINDS``, or ``sum``.
        horizon: The length of the label's window (µs).
        table: The table of events, or "" to detect it.
        factors: The columns whose product is summed.
        every: The value of --every: a duration, ``event`` or "".
        where: The conditions that an event must meet to count.
    """

    kind: str
    horizon: int
    table: str = ""
    factors: Sequence[str] = ()
    every: str = ""
    where: Sequence[str] = ()

    @property
    def step(self) -> int:
        """The time between an entity's rows (µs), or 0 for one row per event."""
        if self.every:
            return 0 if self.every == "event" else parse_duration(self.every)
        return next((step for step in (7 * DAY, DAY, HOUR) if step <= self.horizon), self.horizon)

    @property
    def active_within(self) -> int:
        """How recent an entity's last event must be for it to have a regular row (µs)."""
        # Entities that have already churned are easy to predict, and would inflate the score.
        if self.kind == "churn":
            return self.horizon
        return max(self.horizon, 90 * DAY if self.horizon >= 7 * DAY else 14 * self.horizon)

    @property
    def answer(self) -> str:
        """The model's output type."""
        return "probability" if self.kind in ("event", "churn") else "value"


def is_event_label(predict: str) -> bool:
    """Checks whether a value of --predict has the form of a label computed from events."""
    return predict.startswith(SUM_PREFIX) or predict.rpartition(".")[2] in KINDS


def parse_event_options(
    predict: str, horizon: int, every: str, where: Sequence[str]
) -> EventOptions:
    """Parses options for which ``is_event_label`` holds. Raises BadInput if they are invalid."""
    if every and every != "event" and not every[0].isdigit():
        raise BadInput(
            f"--every {shlex.quote(every)} is not valid",
            "Use a duration such as --every 7d, or --every event.",
        )
    if predict.startswith(SUM_PREFIX):
        factors = [name.strip() for name in predict.removeprefix(SUM_PREFIX).split("*")]
        return EventOptions("sum", horizon, factors=factors, every=every, where=where)
    table, _, kind = predict.rpartition(".")
    return EventOptions(kind, horizon, table=table, every=every, where=where)


def format_options(options: EventOptions) -> str:
    """Formats --predict and --next for a shell."""
    predict = ".".join(filter(None, [options.table, options.kind]))
    if options.factors:
        predict = SUM_PREFIX + "*".join(options.factors)
    return f"--predict {shlex.quote(predict)} --next {duration(options.horizon)}"


def reject_duration_as_scope(within: Sequence[str]) -> None:
    """Raises BadInput for ``--within 7d``, which users may expect from ``Label(within=…)``."""
    for text in within:
        if text[:1].isdigit() and "=" not in text:
            raise BadInput(
                "--within takes the scope of an id, not a duration",
                f"For the label's window, use --next {text} instead.",
            )
