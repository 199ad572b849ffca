"""Finds the columns that identify each time series in a forecast."""

from __future__ import annotations

import itertools
from collections.abc import Collection, Mapping, Sequence

import numpy as np

from tondo.features.errors import BadInput
from tondo.training.drafting.options.arguments import InitOptions
from tondo.training.drafting.profile.key_names import is_entity_name
from tondo.training.drafting.profile.measures import (
    count_groups,
    count_keys,
    group_codes,
    key_codes,
    take_rows,
)
from tondo.training.drafting.tables import Table

_MIN_UNIQUE_FRACTION = 0.95
"""The fraction of rows that must have a unique combination of series and time."""
_SAMPLE_SIZE, _MAX_CANDIDATES, _MAX_KEYS = 30_000, 10, 4
_MAX_TURNOVER = 3
"""The maximum ratio of all series to the series that are active at one time."""


def infer_series_key(
    table: Table, columns: Sequence[str], time: str, ids: Collection[str], options: InitOptions
) -> tuple[str, ...]:
    """Returns the columns that identify a series, or () if the table is a single series.

    Among the keys that are unique per timestamp, picks the one with the fewest series. This rules
    out measurements, which take new values every day. Raises BadInput if no key is convincing and
    the user specifies none.
    """
    if options.key:
        return options.key
    time_codes = key_codes(table, [time])
    if (
        count_groups(time_codes) > _MIN_UNIQUE_FRACTION * table.rows
    ):  # unique times say nothing about keys
        return _key_from_ids(table, [name for name in columns if name in ids])
    fraction = _SAMPLE_SIZE / table.rows
    is_sampled = np.random.default_rng(0).random(count_groups(time_codes)) < max(
        fraction, 20 / time_codes.max(initial=1)
    )
    rows = np.flatnonzero((time_codes >= 0) & is_sampled[time_codes])
    timestamps = take_rows(table.columns[time], rows)
    max_active_series = int(np.bincount(time_codes[rows]).max())
    names = [n for n in columns if table.columns[n].has_key_type and not table.columns[n].is_unique]
    names.sort(
        key=lambda n: (
            n not in ids,
            table.columns[n].dtype != "str",
            table.columns[n].distinct_count,
        )
    )
    names = names[:_MAX_CANDIDATES]
    values = {name: take_rows(table.columns[name], rows) for name in names}
    stable_keys: dict[tuple[str, ...], tuple[float, int]] = {}
    uncertain_keys: dict[tuple[str, ...], int] = {}
    for size in range(1, _MAX_KEYS + 1):
        for key in itertools.combinations(names, size):
            if any(
                uniqueness == 1 and set(k) < set(key) for k, (uniqueness, _) in stable_keys.items()
            ):
                continue
            uniqueness = count_groups(group_codes([timestamps, *(values[n] for n in key)])) / len(
                rows
            )
            if uniqueness > _MIN_UNIQUE_FRACTION:
                count = count_groups(group_codes([values[name] for name in key]))
                is_id_like = all(name in ids or table.columns[name].dtype == "str" for name in key)
                if is_id_like or count <= min(_MAX_TURNOVER * max_active_series, len(rows) / 2):
                    stable_keys[key] = uniqueness, count
                else:
                    uncertain_keys[key] = count
    if stable_keys:
        # A few duplicate rows are no reason to add a column that happens to tell some apart.
        min_count = min(count for _, count in stable_keys.values())
        finalists = [
            key
            for key, (_, count) in stable_keys.items()
            if count <= 1.5 * min_count or set(key) <= set(ids)
        ]
        best_key = min(finalists, key=lambda key: (-stable_keys[key][0], stable_keys[key][1]))
        return tuple(name for name in table.columns if name in best_key)
    return _ask_for_key(table, time, names, uncertain_keys, options)


def _ask_for_key(
    table: Table,
    time: str,
    names: Sequence[str],
    uncertain_keys: Mapping[tuple[str, ...], int],
    options: InitOptions,
) -> tuple[str, ...]:
    """Offers the keys with the fewest series. Raises BadInput without a valid reply."""
    suggestions = [
        ",".join(key) for key in sorted(uncertain_keys, key=lambda key: uncertain_keys[key])[:5]
    ]
    reply = options.ask("Which columns identify a series?", suggestions) if suggestions else ""
    selected_key = tuple(name.strip() for name in reply.split(","))
    if set(selected_key) <= set(names):
        return selected_key
    hint = "Aggregate the file to one row per series and timestamp"
    if suggestions:
        hint = f"Specify the key columns, for example with --key {suggestions[0]}"
    elif len(table.files) > 1:
        hint = (
            f"If each file is a series, put it into a folder named like {table.name}/store=1. "
            "Otherwise aggregate to one row per series and timestamp"
        )
    raise BadInput(
        f"cannot determine which columns identify a series: table {table.name} has multiple rows "
        f"with the same {time}",
        f"{hint}, or remove --ahead.",
    )


def _key_from_ids(table: Table, ids: Sequence[str]) -> tuple[str, ...]:
    """Builds a series key from id columns, keeping an average of 10 or more rows per series."""
    key: list[str] = []
    for name in sorted(ids, key=lambda name: table.columns[name].distinct_count):
        if is_entity_name(name) or name.endswith("id"):
            count = count_keys(table, [*key, name])
            key += (
                [name]
                if table.columns[name].distinct_count > 1 and count <= table.rows / 10
                else []
            )
    return tuple(key)
