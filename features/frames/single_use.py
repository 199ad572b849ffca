"""Keeps a call from silently using up rows that can be read only once."""

from __future__ import annotations

import weakref
from collections import deque
from collections.abc import Callable, Iterator, Sequence, Sized
from types import GeneratorType
from typing import Any, NamedTuple

import pyarrow as pa

from tondo.features.errors import BadInput


class _Read(NamedTuple):
    """An earlier read of an object, which ``reference`` returns unless it is gone."""

    reference: Callable[[], object]
    is_complete: bool


_kept_rows = weakref.WeakKeyDictionary[Any, Any]()
_reads = deque[_Read](maxlen=256)


def read_once[Rows: Sized](rows: Any, read: Callable[[Any], Rows]) -> Rows:
    """Returns ``read(rows)``. Raises BadInput if an earlier call has used up the rows.

    A generator or an Arrow reader can never have other rows, so its rows are kept for as long as it
    exists. Anything else is read again, because a cursor, for example, may have run another query.
    """
    if isinstance(rows, Sequence):
        return read(rows)
    is_final = isinstance(rows, GeneratorType | pa.RecordBatchReader)
    if is_final and rows in _kept_rows:
        return _kept_rows[rows]  # type: ignore[no-any-return]
    earlier = next((each for each in reversed([*_reads]) if each.reference() is rows), None)
    if earlier and not earlier.is_complete:
        raise _used_up_error(rows, "an earlier call stopped in the middle of them")
    try:
        result = read(rows)
    except BaseException:
        if is_final or isinstance(rows, Iterator):
            _remember(rows, is_complete=False)
        raise
    if is_final:
        _kept_rows[rows] = result
    elif len(result):
        _remember(rows, is_complete=True)
    elif earlier:
        raise _used_up_error(rows, "an earlier call has already read them")
    return result


def _remember(rows: Any, *, is_complete: bool) -> None:
    try:
        _reads.append(_Read(weakref.ref(rows), is_complete))
    except TypeError:
        if isinstance(rows, Iterator):  # such as map or zip, which hold little once they have ended
            _reads.append(_Read(lambda: rows, is_complete))


def _used_up_error(rows: Any, reason: str) -> BadInput:
    return BadInput(
        f"the rows of this {type(rows).__name__} can be read only once, and {reason}",
        "Create it again. To use its rows in several calls, collect them in a list or a table.",
    )
