"""Counts the rows that got no label, and explains why."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from tondo.features.batch.timeline import format_time
from tondo.features.definitions.labels import Label
from tondo.features.durations import duration
from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.labels.coverage import Coverage

_TIES_TO_WARN, _TIES_TO_REFUSE = 0.25, 0.9
"""Shares of the rows that have an event at exactly their own time."""
_MIN_ROWS_FOR_KEY_WARNING = 20
_CLOSED_HINT = (
    'Set closed="right" on the label if such an event is the row itself or is already known, or '
    'closed="left" if it is an outcome.'
)


@dataclass(slots=True)
class LabelReport:
    """The numbers of rows by result. The first five after ``rows`` add up to it.

    Attributes:
        without_key: Rows with a null key or time.
        immature: Rows whose label is complete only after the data ends.
        too_early: Rows whose window starts before the data.
        in_hole: Rows whose window overlaps a hole of more than half its length.
        mature: All other rows. Their label can still be an error, null or NaN.
        near_hole: Mature rows whose window overlaps a shorter hole.
        with_events: Mature rows with an event in their window.
        tied: Mature rows with an event at their own time, if ``closed`` is not set.
        outdated: Mature rows whose label would differ with the events that came too late.
        mistakes: Warnings about the definition.
    """

    label: Label
    coverage: Coverage
    rows: int = 0
    without_key: int = 0
    immature: int = 0
    too_early: int = 0
    in_hole: int = 0
    mature: int = 0
    errors: int = 0
    nulls: int = 0
    nans: int = 0
    near_hole: int = 0
    with_events: int = 0
    tied: int = 0
    outdated: int = 0
    is_coarse: bool = False
    mistakes: tuple[Finding, ...] = ()

    def check_ties(self) -> None:
        """Raises BadInput if the rows seem to be their own outcomes."""
        if self.tied and self.tied >= _TIES_TO_REFUSE * self.mature:
            raise BadInput(self._describe_ties(), _CLOSED_HINT)

    def notes(self) -> list[Finding]:
        """Returns sentences about the rows outside the data, which are to be expected."""
        source, coverage, notes = self.label.source, self.coverage, []
        if self.immature and coverage.until is None:
            notes.append(f"No row has a label, because {source.name} has no events.")
        elif self.immature:
            notes.append(
                f"No label yet for {self._share(self.immature)} (immature): a label takes "
                f"{duration(self.label.delay)}, and {coverage.limited_by or source.name} is "
                f"complete only until {format_time(coverage.until)}."
            )
            if not self.mature and self.label.complete_until is None:
                notes[-1] += " If it is complete for longer, set complete_until= on the label."
        if self.too_early:
            notes.append(
                f"No label for {self._share(self.too_early)}: the window starts before "
                f"{format_time(coverage.start)}, where {source.name} begins"
                + (f" (keep={duration(source.keep)})." if source.keep else ".")
            )
            if source.keep is None and self.label.complete_from is None:
                notes[-1] += " If nothing happened earlier, set complete_from= on the label."
        return [Finding("row-selection", note, subject=source.name) for note in notes]

    def warnings(self) -> list[Finding]:
        """Returns sentences about labels that may be wrong, or are missing unexpectedly."""
        return [*self.mistakes, *self._data_warnings(), *self._value_warnings()]

    def _data_warnings(self) -> Iterator[Finding]:
        name, coverage = self.label.source.name, self.coverage
        if coverage.stray_events and self.immature:
            yield Finding(
                "label-coverage",
                f"{name} has {coverage.stray_events:,} stray event(s) long after the others, "
                f"so it counts as complete only until {format_time(coverage.until)}",
                "If nothing is missing in between, set complete_until= on the label.",
                subject=name,
            )
        if self.in_hole or self.near_hole:
            start, end = max(coverage.holes, key=lambda hole: hole[1] - hole[0])
            more = len(coverage.holes) - 1
            yield Finding(
                "label-coverage",
                f"{name} has no events between {format_time(start)} and {format_time(end)}"
                + f", or in {more} shorter period(s)" * bool(more)
                + f". That overlaps the window of {self._share(self.in_hole + self.near_hole)}"
                + f", of which {self.in_hole:,} get no label" * bool(self.in_hole)
                + ". Load the missing events, or set complete_from= on the label if there are "
                "none.",
                subject=name,
            )
        if self.outdated:
            wait = duration(self.label.wait_us)
            yield Finding(
                "label-coverage",
                f"{coverage.late_events:,} event(s) of {name} became known more than "
                f"wait={wait} after they happened. Those that came too late would have "
                f"changed the label in {self._share(self.outdated)}",
                "To count them, set a longer wait= on the label.",
                subject=name,
            )
        if self.mature >= _MIN_ROWS_FOR_KEY_WARNING and not self.with_events:
            yield Finding(
                "label-coverage",
                f"No row has an event of {name} in its window",
                "Check that the rows and the events have the same values in "
                f"{', '.join(self.label.keys) or 'their time columns'}.",
                subject=name,
            )
        if self.tied and self.tied >= _TIES_TO_WARN * self.mature:
            yield Finding("label-boundary", self._describe_ties(), _CLOSED_HINT, subject=name)

    def _value_warnings(self) -> Iterator[Finding]:
        if self.without_key:
            yield Finding(
                "missing-labels",
                f"No label for {self._share(self.without_key)}: the key or the time is null.",
            )
        if self.errors:
            yield Finding(
                "value-errors",
                f"The label could not be computed in {self._share(self.errors)}",
                "Look for an integer overflow, a failed cast, or too many distinct values.",
            )
        if self.nulls:
            yield Finding(
                "missing-labels",
                f"The label is null in {self._share(self.nulls)}, as a mean or a minimum is "
                "for an empty window. Models skip such rows",
                "To keep them, use .fill_null(…).",
            )
        if self.nans:
            yield Finding(
                "missing-labels",
                f"The label is NaN in {self._share(self.nans)}. Models skip such rows.",
            )
        if self.is_coarse:
            yield Finding(
                "rounded-quantile",
                "The label's quantile is rounded above 100 values, which hides most of their "
                "variation",
                "Subtract a typical value first: median(col('x') - 40) + 40.",
            )

    def _describe_ties(self) -> str:
        return (
            f"{self.tied:,} of {self.mature:,} rows have an event of {self.label.source.name} at "
            "exactly their own time, which would count as their outcome"
        )

    def _share(self, count: int) -> str:
        return f"{count:,} of {self.rows:,} row{'s' * (self.rows != 1)}"
