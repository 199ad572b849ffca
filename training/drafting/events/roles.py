"""Finds the table of events, and its columns for the entity, the basket and the amount."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence

import numpy as np

from tondo.features.durations import HOUR
from tondo.features.errors import BadInput
from tondo.training.drafting.options.arguments import InitOptions
from tondo.training.drafting.options.column_names import find_column, find_table, has_column
from tondo.training.drafting.options.event_labels import EventOptions
from tondo.training.drafting.prepare.time_parts import is_calendar_part
from tondo.training.drafting.profile.event_times import find_event_time
from tondo.training.drafting.profile.ids import looks_like_id
from tondo.training.drafting.profile.key_names import is_person_name, key_stem
from tondo.training.drafting.profile.measures import is_numeric, is_unique, key_codes
from tondo.training.drafting.tables import Mask, Table

_BASKET_STEMS = frozenset(
    {"basket", "bill", "booking", "cart", "invoice", "order", "purchase", "receipt", "transaction"}
)
_BASKET_PATTERN = re.compile(
    rf"({'|'.join(_BASKET_STEMS)}|inv|trans|txn)_?(id|no|nr|num|nbr|number|code|ref)"
    r"|basket|invoice|receipt"
)
_PERSON_STEMS = frozenset({"cust", "donor", "shopper", "subscriber", "visitor"})
_AMOUNT_PATTERN = re.compile(r"amount|revenue|sales|spen[dt]|total|dollar|paid|(^|_)amt(_|$)")
_SIDE_AMOUNT_PATTERN = re.compile(
    r"disc|tax|coupon|ship|refund|lifetime|items|qty|quantity|(^|_)(fee|tip)"
)
_QUANTITY_PATTERN = re.compile(r"quantity|^(qty|units)$")
_NEARLY_ALL_FRACTION = 0.98


def event_tables(tables: Sequence[Table], key: Sequence[str]) -> list[Table]:
    """Returns the tables with a time and a recurring entity, largest first.

    Tables with ``key`` take precedence, followed by those about people.
    """
    timed_tables = sorted(filter(find_event_time, tables), key=lambda table: -table.rows)
    return (
        [t for t in timed_tables if key and set(key) <= set(t.columns) and not is_unique(t, key)]
        or [table for table in timed_tables if any(map(_is_person, entity_columns(table)))]
        or [table for table in timed_tables if entity_columns(table)]
        or [
            t
            for t in timed_tables
            if any(t.columns[n].dtype == "str" for n in recurring_columns(t))
        ]
    )


def find_event_table(tables: Sequence[Table], options: EventOptions, key: Sequence[str]) -> Table:
    """Returns the table with the events' entity and time. Raises BadInput if it is ambiguous."""
    if options.table:
        return find_table(tables, options.table)
    candidates = event_tables(tables, key)
    if options.factors:
        table = find_summed_table(tables, options)
        parents = [t for t in candidates if any(map(_is_basket, t.columns.keys() & table.columns))]
        is_detail = not find_event_time(table) and len(parents or candidates) == 1
        return (parents or candidates)[0] if is_detail else table
    candidates = candidates or list(tables)
    if len(candidates) > 1:
        choices = " or ".join(f"--predict {table.name}.{options.kind}" for table in candidates)
        raise BadInput("several tables may contain the events to predict", f"Use {choices}.")
    return candidates[0]


def find_summed_table(tables: Sequence[Table], options: EventOptions) -> Table:
    """Returns the table with the summed columns. Raises BadInput unless there is exactly one."""
    owners = [table for table in tables if has_column([table], options.factors[0])]
    if len(owners) > 1:
        labels = (f"sum:{table.name}.{'*'.join(options.factors)}" for table in owners)
        raise BadInput(
            f"{options.factors[0]!r} is in several tables",
            f"Use --predict {' or --predict '.join(map(shlex.quote, labels))}.",
        )
    return find_column(tables, options.factors[0], "--predict")[0]


def entity_columns(table: Table) -> list[str]:
    """Returns the recurring ids that may identify who or what the events are about.

    If some of them name a person, only those are returned.
    """
    names = [
        name
        for name, column in table.columns.items()
        if looks_like_id(column.as_key) or (_is_person(name) and column.has_key_type)
        if 1 < column.distinct_count < column.non_null_count
        if not _is_basket(name)
    ]
    return [*filter(_is_person, names)] or names


def recurring_columns(table: Table) -> list[str]:
    """Returns the columns that could be an entity's key whatever their names, likeliest first."""
    columns = sorted(table.columns.values(), key=lambda c: (c.dtype != "str", -c.distinct_count))
    return [
        column.name
        for column in columns
        if column.has_key_type and 1 < column.distinct_count < column.non_null_count
        if not _is_basket(column.name)
    ]


def _is_basket(name: str) -> bool:
    return key_stem(name) in _BASKET_STEMS or bool(_BASKET_PATTERN.fullmatch(name))


def _is_person(name: str) -> bool:
    return is_person_name(name) or key_stem(name) in _PERSON_STEMS


def choose_entity_key(table: Table, options: InitOptions) -> tuple[str, ...]:
    """Returns --key, or else the only likely entity column. Raises BadInput if in doubt."""
    if options.key:
        return options.key
    if len(names := entity_columns(table)) == 1:
        return (names[0],)
    names = names or recurring_columns(table)
    if not names:
        raise BadInput(
            f"no id occurs in several rows of {table.name}, so no row has later events",
            "Use a table with one row per event, and a column such as customer_id.",
        )
    if (reply := options.ask("Whose events should be predicted?", names)) in names:
        return (reply,)
    raise BadInput(
        f"cannot tell which column of {table.name} identifies the entity, such as a customer",
        f"Add {' or '.join(f'--key {shlex.quote(name)}' for name in names[:5])}.",
    )


def find_basket_column(table: Table, key: Sequence[str], time: str, is_counted: Mask) -> str:
    """Returns the id that groups counted rows into one event, like an order's lines, or ""."""
    times = table.columns[time].floats
    rows = np.flatnonzero(is_counted & (key_codes(table, key) >= 0) & ~np.isnan(times))
    for name, column in table.columns.items():
        if name in key or not (_is_basket(name) and column.has_key_type and len(rows)):
            continue
        codes = key_codes(table, [*key, name])[rows]
        _, first_lines, baskets = np.unique(codes, return_index=True, return_inverse=True)
        is_line = (codes >= 0) & (np.abs(times[rows] - times[rows[first_lines[baskets]]]) < HOUR)
        if is_line.mean() > 0.9 and len(first_lines) < _NEARLY_ALL_FRACTION * (codes >= 0).sum():
            return name
    return ""


def quantity_columns(table: Table) -> list[str]:
    """Returns the numeric columns that are neither ids nor parts of a date."""
    return [
        name
        for name, column in table.columns.items()
        if is_numeric(column) and not (looks_like_id(column.as_key) or is_calendar_part(name))
    ]


def find_refund_columns(names: Sequence[str]) -> list[str]:
    """Returns the numeric columns in which a negative value suggests a refund."""
    return [*dict.fromkeys([*find_amount_factors(names), *filter(_QUANTITY_PATTERN.search, names)])]


def find_amount_factors(names: Sequence[str]) -> list[str]:
    """Returns the numeric columns whose product is the money spent, judging by their names."""
    quantities = [*filter(_QUANTITY_PATTERN.search, names)][:1]
    names = [name for name in names if not _SIDE_AMOUNT_PATTERN.search(name)]
    if amounts := [*filter(_AMOUNT_PATTERN.search, names)]:
        return amounts[:1]
    prices = [name for name in names if "price" in name][:1]
    return quantities + prices if prices else []
