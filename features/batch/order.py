"""Fast sorting of many rows by entity and time."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

import numpy as np
import numpy.typing as npt

Ints = npt.NDArray[np.int64]
Mask = npt.NDArray[np.bool_]

_KEY_BITS = 63
_BLOCK_ROWS = 1 << 14
"""Rows to pack per batch. Small temporary arrays stay in the CPU cache."""


def argsort_by_code_and_time(codes: Ints, times: Ints) -> Ints:
    """Returns the indices that stably sort rows by (code, time).

    Codes are not negative; times are µs of any sign. Sorting values is several times faster than
    sorting indices, so each row number is packed below the upper bits of its key. Rows whose order
    depends on the remaining bits are sorted afterwards.
    """
    size = len(codes)
    if not size:
        return np.zeros(0, dtype=np.int64)
    min_time, max_time = int(times.min()), int(times.max())
    row_bits, span_bits = size.bit_length(), (max_time - min_time).bit_length()
    time_bits = _KEY_BITS - int(codes.max()).bit_length() - row_bits
    if time_bits < 0 or span_bits > _KEY_BITS:
        return np.lexsort((times, codes))
    dropped_bits = max(0, span_bits - time_bits)
    packed_keys = np.arange(size, dtype=np.int64)
    for block in block_slices(size):
        keys = np.left_shift(codes[block], time_bits, dtype=np.int64)
        keys |= (times[block] - min_time) >> dropped_bits
        packed_keys[block] |= keys << row_bits
    packed_keys.sort(kind="stable")  # much faster if runs are sorted, as in the files of a table
    is_tied = _find_ties(packed_keys, row_bits) if dropped_bits else None
    packed_keys &= (1 << row_bits) - 1
    if is_tied is not None:
        sort_tied_runs(packed_keys, is_tied, lambda tied_rows: (times[tied_rows], codes[tied_rows]))
    return packed_keys


def argsort_selected(codes: Ints, times: Ints, is_selected: Mask) -> Ints:
    """Returns the indices of the selected rows, stably sorted by (code, time)."""
    if is_selected.all():
        return argsort_by_code_and_time(codes, times)
    rows = np.flatnonzero(is_selected)
    return rows[argsort_by_code_and_time(codes[rows], times[rows])]


def argsort_by_pair(codes: Ints, numbers: Ints) -> tuple[Ints, Ints]:
    """Returns the indices that sort rows by (code, number), and each sorted row's pair id."""
    order = argsort_by_code_and_time(codes, numbers)
    return order, np.cumsum(_change_mask(codes[order], numbers[order]))


def run_starts(*columns: Ints) -> Ints:
    """Returns the start index of each run of identical rows."""
    is_start = _change_mask(*columns)
    is_start[:1] = True
    return np.flatnonzero(is_start)


def _change_mask(*columns: Ints) -> Mask:
    """Returns a mask of the rows that differ from the previous row."""
    changes = np.zeros(len(columns[0]), dtype=bool)
    for column in columns:
        changes[1:] |= column[1:] != column[:-1]
    return changes


def _find_ties(packed_keys: Ints, row_bits: int) -> Mask:
    """Returns a mask of adjacent row pairs with equal keys."""
    is_tied = np.empty(len(packed_keys) - 1, dtype=bool)
    for block in block_slices(len(is_tied)):
        next_keys = packed_keys[block.start + 1 : block.stop + 1]
        is_tied[block] = (packed_keys[block] ^ next_keys) >> row_bits == 0
    return is_tied


def block_slices(size: int, max_rows: int = _BLOCK_ROWS) -> Iterator[slice]:
    """Splits ``size`` rows into slices of at most ``max_rows`` rows."""
    return (slice(i, min(i + max_rows, size)) for i in range(0, size, max_rows))


def sort_tied_runs(
    order: Ints, is_tied: Mask, get_sort_keys: Callable[[Ints], Sequence[Ints | Mask]]
) -> None:
    """Sorts runs of tied rows in place. ``is_tied`` marks rows tied with the previous row.

    ``get_sort_keys`` returns the keys of some rows, the least significant first as in ``lexsort``.
    Rows with equal keys keep their order.
    """
    is_in_run = np.zeros(len(order), dtype=bool)
    is_in_run[1:] = is_tied
    is_in_run[:-1] |= is_tied
    positions = np.flatnonzero(is_in_run)
    if len(positions):
        is_run_start = np.ones(len(order), dtype=bool)
        is_run_start[1:] = ~is_tied
        run_ids = np.cumsum(is_run_start[positions])
        rows = order[positions]
        order[positions] = rows[np.lexsort((*get_sort_keys(rows), run_ids))]
