"""Matches logged requests to the rows of a spine's table by key and time, in bounded memory."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.view import to_micros_array
from tondo.features.batch.queries import Ints
from tondo.features.offline.shuffle.buckets import assign_buckets
from tondo.features.offline.shuffle.spill import SPILL_BUCKETS, SpillBuffer
from tondo.features.online.recomputing.positions import REQUEST_TIME_COLUMN

ROW_TIME = "__row_time"
"""The time of a row. In a result, it is null if the request has no match."""
IS_ELIGIBLE = "__is_eligible"
"""Whether a row passes the spine's ``where``."""
IS_AMBIGUOUS = "__is_ambiguous"
"""Whether rows with different values match the request equally well."""
UNLIMITED = 1 << 61


@dataclass(frozen=True, slots=True)
class MatchRule:
    """Selects the row with equal ``columns`` that is nearest in time to a request.

    The row may be up to ``before`` µs older or ``after`` µs newer than the request. With
    ``takes_latest``, the newest row in that range is selected instead. With ``is_final``, no
    later rule is tried for a request that has all ``columns``.
    """

    columns: tuple[str, ...]
    before: int
    after: int
    takes_latest: bool = False
    is_final: bool = False


def match_rows(
    requests: Iterable[pa.Table],
    rows: Iterable[pa.Table],
    rules: Sequence[MatchRule],
    folder: Path,
) -> Iterator[pa.Table]:
    """Yields the requests, in any order, with the additional columns of their rows.

    The first rule that finds a row decides. All rules must include the columns of the last one.
    Both inputs need at least one batch, and ``rows`` need ``ROW_TIME`` and ``IS_ELIGIBLE``.
    """
    request_batches, row_batches = iter(requests), iter(rows)
    first_requests, first_rows = next(request_batches), next(row_batches)
    schema = pa.unify_schemas([first_requests.schema, first_rows.schema])
    buffer = SpillBuffer(
        folder, lambda batch: assign_buckets(batch.select(rules[-1].columns), SPILL_BUCKETS)
    )
    for batches in ([first_requests, first_rows], request_batches, row_batches):
        for batch in batches:
            buffer.add(pa.concat_tables([schema.empty_table(), batch], promote_options="default"))
    for _, group in buffer.drain():
        is_row = pc.is_valid(group[ROW_TIME])
        yield _match_group(
            group.select(first_requests.column_names).filter(pc.invert(is_row)),
            group.select(first_rows.column_names).filter(is_row),
            rules,
        )


def _match_group(requests: pa.Table, rows: pa.Table, rules: Sequence[MatchRule]) -> pa.Table:
    value_columns = [name for name in rows.column_names if name not in requests.column_names]
    matches, is_ambiguous = np.full(len(requests), -1), np.zeros(len(requests), dtype=bool)
    is_open = np.ones(len(requests), dtype=bool)
    for rule in rules:
        unmatched = np.flatnonzero((matches < 0) & is_open)
        if rule.is_final and len(requests):
            is_open &= _key_codes(requests.select(rule.columns)) < 0
        if len(unmatched) and len(rows):
            matches[unmatched], is_ambiguous[unmatched] = _apply_rule(
                requests.take(unmatched), rows, rule, value_columns
            )
    indices = pa.array(matches, mask=matches < 0)
    for name in value_columns:
        requests = requests.append_column(name, rows[name].take(indices))
    return requests.append_column(IS_AMBIGUOUS, pa.array(is_ambiguous))


def _apply_rule(
    requests: pa.Table, rows: pa.Table, rule: MatchRule, value_columns: Sequence[str]
) -> tuple[Ints, np.typing.NDArray[np.bool_]]:
    """Returns each request's row index, or -1, and whether that row ties with a different one."""
    keys = _key_codes(pa.concat_tables([rows.select(rule.columns), requests.select(rule.columns)]))
    row_keys, request_keys = keys[: len(rows)], keys[len(rows) :]
    order, has_conflict = _resolve_ties(rows.select(value_columns), row_keys, rule.takes_latest)
    row_keys, row_times = row_keys[order], to_micros_array(rows[ROW_TIME])[order]
    times = to_micros_array(requests[REQUEST_TIME_COLUMN])
    targets = times + rule.after if rule.takes_latest else times
    following = _count_up_to(row_keys, row_times, request_keys, targets)
    neighbors = np.clip([following - 1, following], 0, len(order) - 1)
    offsets = row_times[neighbors] - times
    is_match = (row_keys[neighbors] == request_keys) & (request_keys >= 0)
    is_match &= (offsets >= -rule.before) & (offsets <= rule.after)
    side = np.where(is_match, np.abs(offsets), UNLIMITED).argmin(axis=0)
    nearest, has_match = neighbors[side, np.arange(len(times))], is_match.any(axis=0)
    return np.where(has_match, order[nearest], -1), has_match & has_conflict[nearest]


def _key_codes(keys: pa.Table) -> Ints:
    """Numbers the distinct rows. Rows with a null get -1."""
    codes = _value_codes(keys)
    for column in keys.columns:
        codes[column.is_null().to_numpy()] = -1
    return codes


def _value_codes(values: pa.Table) -> Ints:
    """Numbers the distinct rows, treating null as a value."""
    codes = np.zeros(len(values), dtype=np.int64)
    for index, column in enumerate(values.columns):
        encoded = column.combine_chunks().dictionary_encode("encode")
        codes = codes * len(encoded.dictionary) + encoded.indices.to_numpy()
        if index:  # renumber, so that the next product cannot overflow
            codes = pa.array(codes).dictionary_encode().indices.to_numpy().astype(np.int64)
    return codes


def _resolve_ties(
    values: pa.Table, keys: Ints, prefers_largest: bool
) -> tuple[Ints, np.typing.NDArray[np.bool_]]:
    """Returns one row index per key and time, sorted by both, and whether its ties differ."""
    names = [name for name in values.column_names if name not in (ROW_TIME, IS_ELIGIBLE)]
    sort_keys = [("__key", "ascending"), (ROW_TIME, "ascending"), (IS_ELIGIBLE, "descending")]
    sort_keys += [(name, "descending" if prefers_largest else "ascending") for name in names]
    keyed_values = values.append_column("__key", pa.array(keys)).combine_chunks()
    order = pc.sort_indices(keyed_values, sort_keys).to_numpy().astype(np.int64)
    is_tie = (np.diff(keys[order]) == 0) & (np.diff(to_micros_array(values[ROW_TIME])[order]) == 0)
    is_conflict = is_tie & values[IS_ELIGIBLE].to_numpy()[order[1:]]
    if is_conflict.any():
        is_conflict &= np.diff(_value_codes(values.select(names))[order]) != 0
    starts = np.flatnonzero(np.r_[True, ~is_tie])
    return order[starts], np.logical_or.reduceat(np.r_[False, is_conflict], starts)


def _count_up_to(row_keys: Ints, row_times: Ints, keys: Ints, times: Ints) -> Ints:
    """Counts the sorted rows up to each (key, time), by a binary search among the key's rows."""
    starts = np.searchsorted(row_keys, np.arange(-1, keys.max() + 2))
    low, high = starts[keys + 1], starts[keys + 2]
    while len(active := np.flatnonzero(low < high)):
        middle = (low[active] + high[active]) // 2
        is_before = row_times[middle] <= times[active]
        low[active[is_before]] = middle[is_before] + 1
        high[active[~is_before]] = middle[~is_before]
    return low
