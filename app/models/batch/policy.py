"""Decides whether the sources of a scheduled prediction are complete. All times are in UTC µs."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import NamedTuple

from tondo.app.times import format_time
from tondo.features.durations import FOREVER


class Period(NamedTuple):
    """The time between two occurrences of a schedule. Its run is due at ``end``."""

    start: int
    end: int


@dataclass(frozen=True, slots=True)
class InputProgress:
    """How far a source has been loaded or derived.

    Attributes:
        reached: When its newest event became available, or until when a derived table has caught
            up with its inputs. None if it has no rows.
        silence: The longest time without events that is usual for a loaded source.
        lag: How much older than a row its features are.
        is_feature: False for a source that only has the rows to score.
    """

    source: str
    is_derived: bool
    reached: int | None
    silence: int = 0
    lag: int = 0
    is_feature: bool = True

    @property
    def covers(self) -> int:
        """The time up to which rows get all the events that are to be expected."""
        return -FOREVER if self.reached is None else self.reached + self.silence + self.lag


class LateInput(NamedTuple):
    """A source that a run must wait for."""

    source: str
    reason: str
    hint: str


def late_inputs(
    inputs: Iterable[InputProgress], period: Period, scored_at: int | None = None
) -> list[LateInput]:
    """Returns the sources that are not complete for a period.

    A daily load ends hours before the run that follows it. So a loaded source counts once it has an
    event in the period, and ``covered_until`` holds back the rows beyond it. That is not possible
    if all rows are ``scored_at`` one time.
    """
    return [_explain(each) for each in inputs if not _is_complete(each, period, scored_at)]


def covered_until(inputs: Iterable[InputProgress]) -> int:
    """Returns the time up to which rows have all their features."""
    return min((each.covers for each in inputs if each.is_feature), default=FOREVER)


def _is_complete(progress: InputProgress, period: Period, scored_at: int | None) -> bool:
    if progress.is_derived or progress.reached is None:
        return progress.covers >= period.end
    if scored_at is not None:
        return progress.covers >= scored_at
    return progress.reached + progress.lag >= period.start or progress.covers >= period.end


def _explain(progress: InputProgress) -> LateInput:
    name = progress.source
    hint = (
        f"Run: tondo features {f'derive {name}' if progress.is_derived else f'ingest {name} FILE'}"
    )
    if progress.reached is None:
        return LateInput(name, "has no rows", hint)
    state = "is behind its inputs" if progress.is_derived else "has had no events"
    return LateInput(name, f"{state} since {format_time(progress.reached)}", hint)
