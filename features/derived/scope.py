"""Decides which days of a derived table to recompute, and which stored rows they replace."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from tondo.features.definitions.fingerprint import derivation_digest
from tondo.features.definitions.sources import Source
from tondo.features.derived.inputs import PinnedInput
from tondo.features.derived.planning import lookback_of
from tondo.features.derived.publishing import stored_files
from tondo.features.durations import DAY
from tondo.features.errors import Conflict
from tondo.features.findings import Finding
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.tables.derived_state import DerivedState
from tondo.features.offline.tables.maintenance import EXPIRED, format_day_tag
from tondo.features.values.time_ranges import (
    START,
    Ranges,
    TimeRange,
    merge,
    since,
    whole_days,
    widen,
)


@dataclass(frozen=True, slots=True)
class RunScope:
    """The event times that a run covers. None means all.

    Attributes:
        ranges: The days to compute.
        start: Results before this time are dropped, because of ``keep`` here or on an input.
        replaced: The days whose stored rows the result replaces.
        marks: Entries for the commit's summary.
    """

    ranges: Ranges | None
    start: int | None
    replaced: Ranges | None
    marks: Mapping[str, str] = field(default_factory=dict)
    remarks: tuple[Finding, ...] = ()


def affected_days(
    source: Source, state: DerivedState, inputs: Mapping[str, PinnedInput], now: int
) -> Ranges | None:
    """Returns the days that may have changed and those to check again, or None for all."""
    lookback, changes = lookback_of(source), list[TimeRange]()
    for name, input in inputs.items():
        times = input.changes_since(state.inputs[name])
        if times and (lookback is None or input.source.has_facts):
            return None
        changes += times
    if not changes and (state.due is None or now < state.due):
        return ()
    if lookback is None:
        return None
    return whole_days([*widen(changes, lookback), *state.pending, *state.check.days])


def limit_to_retention(
    lake: IcebergLake,
    source: Source,
    state: DerivedState | None,
    days: Ranges | None,
    horizon: int | None,
    now: int,
) -> RunScope:
    """Excludes the days that the table does not keep, and those before ``horizon``.

    Raises Conflict if rows of another definition can be neither recomputed nor dropped.
    """
    cutoff = START if source.keep is None else (now - int(source.keep)) // DAY * DAY
    first_day = cutoff if horizon is None else max(cutoff, horizon)
    if first_day == START:
        return RunScope(days, None, days, {EXPIRED: ""} if days is None else {})
    frozen_days, date = merge([(cutoff, first_day)]), format_day_tag(first_day)
    remark = Finding(
        "expired-rows",
        f"rows before {date} were not computed, because their input rows have expired",
    )
    if days is not None:
        ranges = since(days, first_day)
        # Rows that arrived after the last run may have expired before this one.
        has_gap = state is not None and frozen_days and state.at < first_day
        is_incomplete = has_gap or ranges != since(days, cutoff)
        return RunScope(ranges, first_day, ranges, remarks=(remark,) if is_incomplete else ())
    remarks = (remark,) if frozen_days else ()
    if state is None or not frozen_days or not stored_files(lake, source, frozen_days):
        return RunScope(None, first_day, None, {EXPIRED: str(first_day)}, remarks)
    if state.digest != derivation_digest(source):
        raise Conflict(
            f"the definition of source {source.name!r} changed, but its rows before {date} cannot "
            "be recomputed, because their input rows have expired",
            "Restore the definition, or give the source a new table=, which starts on that day.",
        )
    return RunScope(None, first_day, since(None, first_day), remarks=remarks)
