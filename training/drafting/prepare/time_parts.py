"""Detects timestamps that are split across columns such as year, month and day."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.training.drafting.steps.functions import add_time
from tondo.training.drafting.steps.running import run_step
from tondo.training.drafting.tables import DraftColumn, Table

_UNIT_BY_WORD = {
    word: unit
    for unit, words in {
        "year": "year yr yyyy jahr anno ano año annee année",
        "quarter": "quarter qtr quartal trimestre",
        "month": "month mo mon mnth mth mm monat mes mois",
        "week": "week wk weekofyear woche kw semana semaine",
        "day": "day dd dom dayofmonth tag dia día jour",
        "hour": "hour hr hh stunde hora heure",
        "minute": "minute",
    }.items()
    for word in words.split()
}
_FILLER_WORDS = frozenset(
    {"date", "calendar", "id", "iso", "name", "number", "num", "no", "of", "the"}
)
_DATETIME_UNITS = ("year", "month", "day", "hour", "minute")
UNIT_COMBINATIONS = (
    _DATETIME_UNITS,
    _DATETIME_UNITS[:4],
    _DATETIME_UNITS[:3],
    ("year", "week"),
    ("year", "month"),
    ("year", "quarter"),
    ("year",),
)
"""The combinations of units that form a timestamp, most precise first."""
_MIN_VALID_FRACTION = 0.98


@dataclass(frozen=True, slots=True)
class TimeParts:
    """A timestamp built from several columns.

    ``columns`` maps each unit to its column. ``topic`` is the common part of the column names, such
    as "sold" for year_sold and month_sold.
    """

    columns: Mapping[str, str]
    topic: str
    values: DraftColumn

    def cli_option(self, table: str = "") -> str:
        """Returns the --time option for these columns. Pass ``table`` for a linked table."""
        return f"--time {f'{table}.' if table else ''}{','.join(self.columns.values())}"

    def __str__(self) -> str:
        *leading_names, last_name = self.columns.values()
        return f"{', '.join(leading_names)} and {last_name}" if leading_names else last_name


def split_unit_and_topic(header: str) -> tuple[str, str]:
    """Splits a name such as ``YrSold`` into "year" and "sold". The unit is "" if it has none."""
    text = re.sub(r"(?<=[a-z])(?=[A-Z])", " ", header).casefold()
    text = re.sub(r"(?<=[^\W_])[\W_]*of[\W_]*(year|month|day)$", "", text)
    words = [word for word in re.findall(r"[^\W_]+", text) if word not in _FILLER_WORDS]
    units = [_UNIT_BY_WORD[word] for word in words if word in _UNIT_BY_WORD]
    return units[0] if len(units) == 1 else "", " ".join(w for w in words if w not in _UNIT_BY_WORD)


def is_calendar_part(name: str) -> bool:
    """Checks whether a name is a full unit name such as month. Abbreviations are ambiguous."""
    return name in _UNIT_BY_WORD.values()


def build_time_parts(table: Table, columns: Mapping[str, str], topic: str = "") -> TimeParts:
    """Builds timestamps from ``columns``, which maps units such as "year" to column names."""
    parts, year = dict(columns), table.columns[columns["year"]]
    if year.dtype == "float" and len(parts) == 1:
        months = np.asarray(year.values.drop_null()) * 12
        # 2000.08 is February, rounded. Other fractions are decimal years.
        if (np.abs(months - months.round()) > 0.07).any():
            parts = {"decimal_year": year.name}
    rows = pa.table({name: table.columns[name].values for name in parts.values()})
    times = add_time(rows, "", parts, table.zone).columns[-1]
    return TimeParts(parts, topic, DraftColumn("", "time", times.combine_chunks()))


def with_time_column(table: Table, name: str, parts: TimeParts) -> Table:
    """Returns the table with a timestamp column ``name`` built from ``parts``."""
    change = f"adds column {name}, built from {parts}"
    return run_step(table, add_time, change, column=name, parts=parts.columns, zone=table.zone)


def find_time_parts(table: Table, names: Sequence[str]) -> Iterator[TimeParts]:
    """Yields, for each year column, the most precise timestamp that can be built with it."""
    parsed_names = {name: split_unit_and_topic(table.headers.get(name, name)) for name in names}
    for year, (unit, topic) in parsed_names.items():
        has_year_name = unit == "year" or year in ("date", "time", "period", "season")
        if not (has_year_name and table.columns[year].has_years):
            continue
        topic = topic if unit == "year" else ""
        columns = {
            part_unit: name
            for name, (part_unit, part_topic) in reversed(parsed_names.items())
            if part_topic == topic and not _may_be_weekday(part_unit, table.columns[name])
        } | {"year": year}
        for units in (units for units in UNIT_COMBINATIONS if set(units) <= set(columns)):
            parts = build_time_parts(
                table, {part_unit: columns[part_unit] for part_unit in units}, topic
            )
            if parts.values.non_null_count >= _MIN_VALID_FRACTION * table.rows:
                yield parts
                break


def _may_be_weekday(unit: str, column: DraftColumn) -> bool:
    is_number = column.dtype in ("int", "float")
    return unit == "day" and is_number and (pc.max(column.values).as_py() or 0) <= 7
