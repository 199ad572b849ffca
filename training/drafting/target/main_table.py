"""Describes the table with the label: its task, its ids, and its subject or series."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from tondo.features.errors import BadInput
from tondo.training.drafting.link.links import Links
from tondo.training.drafting.options.arguments import InitOptions
from tondo.training.drafting.prepare.event_time import TimeChoice
from tondo.training.drafting.profile.ids import looks_like_id
from tondo.training.drafting.profile.measures import count_groups, key_codes
from tondo.training.drafting.steps.running import with_series_key
from tondo.training.drafting.tables import DraftColumn, Table
from tondo.training.drafting.target.outcomes import Outcome, infer_outcome
from tondo.training.drafting.target.series import infer_series_key
from tondo.training.drafting.target.subjects import RowGrouping, find_subject

_MIN_EVENTS = 2
"""The minimum average number of rows per entity for a history to be useful."""


@dataclass(frozen=True, slots=True)
class MainTable:
    """The table whose rows a model learns from.

    Attributes:
        time: The event time column, or "" if the table has none.
        ids: The whole key of each id column, which may include a tenant.
        series: The key of a forecast's series. Empty for other models.
    """

    table: Table
    outcome: Outcome
    time: str
    ids: Mapping[str, tuple[str, ...]]
    subject: RowGrouping | None = None
    series: tuple[str, ...] = ()

    @property
    def other_columns(self) -> list[DraftColumn]:
        """The columns besides the label and the time."""
        names = (self.outcome.column.name, self.time)
        return [column for name, column in self.table.columns.items() if name not in names]

    def recurring_keys(self) -> list[tuple[str, ...]]:
        """Returns the keys of entities, such as customers, with several rows, finest first."""
        codes = {key: key_codes(self.table, key) for key in self.ids.values()}
        sizes = {key: count_groups(each) for key, each in codes.items()}
        keys = [
            key for key, each in codes.items() if 1 < sizes[key] <= (each >= 0).sum() / _MIN_EVENTS
        ]
        return sorted(keys, key=lambda key: -sizes[key])


def profile_main_table(
    table: Table, times: TimeChoice, links: Links, options: InitOptions
) -> MainTable:
    """Describes the main table. Raises BadInput if it cannot give the requested model."""
    outcome, time = infer_outcome(table.columns[options.label], options.answer), times.column
    if not time:
        times.require_unambiguous(table, is_main=True)
    columns = MainTable(table, outcome, time, {}).other_columns
    names = [
        c.name
        for c in columns
        if c.name in options.key or ((c.is_key or looks_like_id(c)) and not c.is_kept)
    ]
    ids = {name: links.full_key(table.name, name) for name in names}
    if not options.ahead:
        subject = find_subject(
            table, outcome, [c.name for c in columns if not c.is_kept], ids, options.key
        )
        ids |= {name: links.full_key(table.name, name) for name in (subject.key if subject else ())}
        return MainTable(table, outcome, time, ids, subject)
    if not time:
        raise _missing_time_error(table)
    key = infer_series_key(table, [column.name for column in columns], time, ids, options)
    if not (series := links.whole_key(table.name, key)):
        table, name = with_series_key(table)
        series = (name,)
    return MainTable(table, outcome, time, {**ids, **{n: (n,) for n in series}}, series=series)


def _missing_time_error(table: Table) -> BadInput:
    for column in table.columns.values():
        if column.dtype == "time" and column.non_null_count < table.rows:
            return BadInput(
                f"{column.name} is empty in {table.rows - column.non_null_count:,} "
                f"of {table.rows:,} rows, so forecasting is not possible",
                "Add a timestamp to every row (unmerge any merged cells), or remove --ahead.",
            )
    message = f"{table.name} has no event time, so forecasting is not possible"
    return BadInput(message, "Name its column with --time, or remove --ahead.")
