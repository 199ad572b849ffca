"""Suggests the labels that can be computed from the user's tables."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import replace

from tondo.features.durations import DAY
from tondo.features.errors import BadInput
from tondo.training.drafting.events.label import resolve_label
from tondo.training.drafting.events.roles import (
    entity_columns,
    event_tables,
    find_amount_factors,
    quantity_columns,
    recurring_columns,
)
from tondo.training.drafting.events.sample import find_learnable_horizon
from tondo.training.drafting.options.event_labels import EventOptions, format_options
from tondo.training.drafting.profile.event_times import find_event_time
from tondo.training.drafting.tables import Table

_USUAL_LABELS = {
    "event": (7 * DAY, "whether there is another event"),
    "churn": (60 * DAY, "whether there is none"),
    "count": (30 * DAY, "the number of events"),
    "sum": (30 * DAY, "the total"),
}


def offer_labels(tables: Sequence[Table], key: Sequence[str], horizon: int = 0) -> str:
    """Returns a hint with options for which a model can be trained, one set per line, or "".

    ``key`` and ``horizon`` are the user's --key and --next, if any.
    """
    for table in event_tables(tables, key):
        if offers := dict(_table_offers(table, key, horizon, is_qualified=len(tables) > 1)):
            width = max(map(len, offers))
            lines = [f"  {options:{width}}  # {meaning}" for options, meaning in offers.items()]
            return "\n".join([f"To predict later events in {table.name}, use one of:", *lines])
    return ""


def _table_offers(
    table: Table, key: Sequence[str], horizon: int, *, is_qualified: bool
) -> Iterator[tuple[str, str]]:
    names, key_option = entity_columns(table), ""
    if not (key and set(key) <= set(table.columns)):
        key = [
            max(
                names or recurring_columns(table)[:1],
                key=lambda name: table.columns[name].distinct_count,
            )
        ]
        key_option = f" --key {shlex.quote(key[0])}" if len(names) != 1 else ""
    quantities = quantity_columns(table)
    factors = find_amount_factors(quantities) or quantities[:1]
    for kind, (usual_horizon, meaning) in _USUAL_LABELS.items():
        options = EventOptions(kind, horizon or usual_horizon, table.name if is_qualified else "")
        if kind == "sum":
            if not factors:
                continue
            prefix = f"{table.name}." if is_qualified else ""
            options = replace(options, factors=[prefix + name for name in factors])
        try:
            label = resolve_label(options, table, tuple(key), find_event_time(table))
        except BadInput:
            continue
        if learnable_horizon := find_learnable_horizon(label):
            yield format_options(replace(options, horizon=learnable_horizon)) + key_option, meaning
