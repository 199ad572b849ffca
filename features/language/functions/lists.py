"""Lists and maps."""

from __future__ import annotations

import builtins
import math
import operator
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa

from tondo.features.errors import DefinitionError
from tondo.features.language.columns import (
    Mask,
    MaskedColumn,
    Values,
    any_of,
    as_arrow,
    null_mask,
    pc,
    to_numpy,
)
from tondo.features.language.functions.building import (
    call,
    require_choice,
    require_constants,
    require_int,
    require_operands,
    require_string,
)
from tondo.features.language.functions.registry import (
    SCALARS,
    Nulls,
    Overload,
    Unit,
    define,
)
from tondo.features.language.segments import Segments, to_offsets

if TYPE_CHECKING:
    from tondo.features.language.expressions import Expr

_KEY_TYPES = "str|int|bool|time|float"
_MAX_INDEX = 2**31


def _format_key(key: Any) -> str:
    """Formats a value as ``by`` and ``histogram`` do."""
    if isinstance(key, bool):
        return "true" if key else "false"
    return str(key + 0.0 if isinstance(key, float) else key)


def _format_keys(keys: Values) -> pa.Array:
    if isinstance(keys, np.ndarray) and keys.dtype == np.float64:
        distinct_keys, indices = np.unique(keys, return_inverse=True)
        return pa.array(map(_format_key, distinct_keys.tolist()), pa.string()).take(indices)
    return as_arrow(keys).cast(pa.string())


def _get_entries(maps: pa.MapArray, keys: Values) -> pa.Array:
    rows = Segments.of(maps)
    matches = np.flatnonzero(Segments.of(maps, keys=True).matches(_format_keys(keys)))
    indices = np.full(len(maps), -1)
    indices[np.searchsorted(rows.offsets, matches, "right") - 1] = matches
    return rows.elements.take(as_arrow(indices, indices < 0))


def _sorted_by_key(maps: pa.MapArray, *, keys: bool) -> pa.ListArray:
    key_rows = Segments.of(maps, keys=True)
    return Segments.of(maps, keys=keys).reorder(key_rows.argsort(key_rows.sort_keys())).to_lists()


def _contains_column(column: pa.Array, values: Values | str) -> Mask:
    rows = Segments.of(column, keys=True)
    if isinstance(values, str):
        return rows.count(to_numpy(pc.equal(rows.elements, values))) > 0
    return (
        rows.count(rows.matches(_format_keys(values) if pa.types.is_map(column.type) else values))
        > 0
    )


def _slice_lists(lists: pa.ListArray, start: int, stop: int | None) -> pa.ListArray:
    rows = Segments.of(lists)
    first, end = (
        np.clip(rows.lengths * (index < 0) + index, 0, rows.lengths)
        for index in (start, _MAX_INDEX if stop is None else stop)
    )
    lengths = np.maximum(end - first, 0)
    offsets = to_offsets(lengths)
    indices = np.arange(offsets[-1]) + np.repeat(rows.starts + first - offsets[:-1], lengths)
    return Segments(rows.elements.take(indices), offsets).to_lists()


def _reverse_lists(lists: pa.ListArray) -> pa.ListArray:
    rows = Segments.of(lists)
    mirrors = rows.spread(rows.starts + rows.offsets[1:] - 1)
    return rows.reorder(mirrors - np.arange(len(mirrors))).to_lists()


def sort_values(values: Sequence[Any], descending: bool = False) -> list[Any]:
    """Sorts values with nulls first, and NaN as the lowest number."""
    ordered = sorted(
        [value for value in values if value is not None and value == value], reverse=descending
    )
    if len(ordered) == len(values):
        return ordered
    nans = [value for value in values if value != value]
    return [None] * values.count(None) + (ordered + nans if descending else nans + ordered)


def _sort_lists(lists: pa.ListArray, descending: bool) -> pa.ListArray:
    rows = Segments.of(lists)
    rows = rows.reorder(rows.argsort(~rows.sort_keys() if descending else rows.sort_keys()))
    if rows.elements.null_count:
        rows = rows.reorder(rows.argsort(~null_mask(rows.elements)))
    return rows.to_lists()


def unique_values(values: Sequence[Any]) -> list[Any]:
    """Removes nulls and repeats. All NaNs count as one value."""
    return [
        *dict.fromkeys(
            value if value == value else math.nan for value in values if value is not None
        )
    ]


def _unique_lists(lists: pa.ListArray) -> pa.ListArray:
    rows = Segments.of(lists).drop_nulls()
    return rows.filter(rows.first_occurrences()).to_lists()


def _intersect_values(values: Sequence[Any], others: Sequence[Any]) -> list[Any]:
    members = set(unique_values(others))
    return [value for value in unique_values(values) if value in members]


def _intersect_lists(lists: pa.ListArray, others: pa.ListArray) -> pa.ListArray:
    left, right = Segments.of(_unique_lists(lists)), Segments.of(others).drop_nulls()
    # With each row of `right` put first, the common elements of `left` are repeats.
    left_slots = np.arange(len(left.elements)) + left.spread(right.offsets[1:])
    right_slots = np.arange(len(right.elements)) + right.spread(left.starts)
    order = np.argsort(np.concatenate([left_slots, right_slots]), kind="stable")
    both = Segments(pa.concat_arrays([left.elements, right.elements]), left.offsets + right.offsets)
    return left.filter(~both.reorder(order).first_occurrences()[left_slots]).to_lists()


class ListMethods:
    """The methods of lists and maps. Some also apply to strings."""

    __slots__ = ()

    @define(
        Overload("str -> int", len, lambda strings: pc.utf8_length(strings)),
        Overload("list<T>|map<str,T> -> int", len, lambda column: Segments.of(column).lengths),
        unit=Unit.COUNT,
        is_reduction=True,
        examples={"xs.length()": 4},
    )
    def length(self) -> Expr:
        """Returns the length of a string (in code points), a list or a map."""
        return call("length", self)

    @define(
        Overload(
            "list<T>, int -> T",
            lambda values, index: values[index] if -len(values) <= index < len(values) else None,
            lambda lists, indices: Segments.of(lists).at(indices),
        ),
        Overload(
            f"map<str,T>, {_KEY_TYPES} -> T",
            lambda entries, key: entries.get(_format_key(key)),
            _get_entries,
        ),
        unit=Unit.KEEP,
        hint="Use a list with an int index, or a map with a key. "
        "For part of a string, use substring(start, count) or [0:1].",
        examples={
            "m.get('a')": 2,
            "m.get(n)": 5,
            "m.get(s, default=0)": 0,
            "xs[0]": 3.0,
            "xs[-1]": 1.0,
        },
    )
    def get(self, key: Any, default: Any = None) -> Expr:
        """Returns an entry of a map or an element of a list. Also written ``[key]``.

        Args:
            key: A constant or an expression. For a map, it is converted to the keys' type. For
                a list, it is an index from 0, and a negative one counts from the end.
            default: The result instead of null, such as for a missing key.
        """
        if key is None:
            raise DefinitionError("get(None) is always null", "Pass a key or an index.")
        entry = call("get", self, key)
        return entry if default is None else entry.fill_null(default)

    def __getitem__(self, key: Any) -> Expr:
        if not isinstance(key, builtins.slice):
            return self.get(key)
        if key.step is not None:
            raise DefinitionError("a slice cannot have a step", "For [::-1], use reverse().")
        start, stop = (
            None if index is None else require_int("slice", index, -_MAX_INDEX, _MAX_INDEX)
            for index in (key.start, key.stop)
        )
        return call("slice", self, params=(start or 0, stop))

    @define(
        # A constant string is stored as a parameter.
        Overload("str -> bool", operator.contains),
        Overload("list<str> -> bool", operator.contains, _contains_column),
        Overload("map<str,T> -> bool", operator.contains, _contains_column),
        Overload("str, str -> bool", operator.contains),
        Overload(
            "list<T>, T -> bool",
            lambda values, value: value == value and value in values,
            _contains_column,
            SCALARS,
        ),
        Overload(
            f"map<str,T>, {_KEY_TYPES} -> bool",
            lambda entries, key: _format_key(key) in entries,
            _contains_column,
        ),
        unit=Unit.SEARCH,
        hint="Use a str with a str, a list with a value of the same type, or a map with a key.",
        examples={"s.contains('win')": True, "xs.contains(n)": False, "m.contains('a')": True},
    )
    def contains(self, text: Any) -> Expr:
        """Tests whether a string has a substring, a list has an element, or a map has a key.

        ``text`` is a constant or an expression. For a regular expression, use ``matches``.
        """
        return search_call("contains", self, text)

    @define(
        Overload("map<str,T> -> list<str>", sorted, partial(_sorted_by_key, keys=True)),
        examples={"m.keys()": ["7", "a"]},
    )
    def keys(self) -> Expr:
        """Returns the keys of a map as strings, sorted as strings.

        To order numeric keys, cast them first, as in ``keys().cast(list[int]).max()``.
        """
        return call("keys", self)

    @define(
        Overload(
            "map<str,T> -> list<T>",
            lambda entries: [entries[key] for key in sorted(entries)],
            partial(_sorted_by_key, keys=False),
        ),
        unit=Unit.KEEP,
        hint="Use a map, as in sum(col('amount')).by('order_id').values().",
        examples={"m.values()": [5, 2]},
    )
    def values(self) -> Expr:
        """Returns the values of a map, in the order of ``keys()``."""
        return call("values", self)

    @define(
        Overload("str -> str", lambda text, start, stop: text[start:stop]),
        Overload(
            "list<T> -> list<T>", lambda values, start, stop: values[start:stop], _slice_lists
        ),
        unit=Unit.KEEP,
        examples={"xs.slice(1, 2)": [1.0, 4.0], "xs[:-3]": [3.0], "s[-4:]": "wine"},
    )
    def slice(self, offset: int, length: int | None = None) -> Expr:
        """Returns ``length`` elements or characters from ``offset``. ``[start:stop]`` works too."""
        if length is None:
            return self[offset:]
        stop = require_int("slice", offset, -_MAX_INDEX) + require_int("slice", length, 0)
        return self[offset:] if offset < 0 <= stop else self[offset:stop]

    @define(examples={"xs.head(2)": [3.0, 1.0]})
    def head(self, n: int) -> Expr:
        """Returns the first ``n`` elements of a list or characters of a string."""
        return self[: require_int("head", n, 1)]

    @define(examples={"xs.tail(2)": [4.0, 1.0]})
    def tail(self, n: int) -> Expr:
        """Returns the last ``n`` elements of a list or characters of a string."""
        return self[-require_int("tail", n, 1) :]

    @define(
        Overload("str -> str", lambda text: text[::-1]),
        Overload("list<T> -> list<T>", lambda values: values[::-1], _reverse_lists),
        unit=Unit.KEEP,
        examples={"xs.reverse()": [1.0, 4.0, 1.0, 3.0]},
    )
    def reverse(self) -> Expr:
        """Reverses a list or a string."""
        return call("reverse", self)

    @define(
        Overload("list<T> -> list<T>", sort_values, _sort_lists, SCALARS),
        unit=Unit.KEEP,
        examples={"xs.sort()": [1.0, 1.0, 3.0, 4.0], "xs.sort(descending=True)[1]": 3.0},
    )
    def sort(self, *, descending: bool = False) -> Expr:
        """Sorts a list. NaN is the lowest number. Nulls come first, even if ``descending``."""
        return call("sort", self, params=(require_choice("sort", descending, True, False),))

    @define(
        Overload("list<T> -> list<T>", unique_values, _unique_lists, SCALARS),
        unit=Unit.KEEP,
        examples={"xs.unique()": [3.0, 1.0, 4.0]},
    )
    def unique(self) -> Expr:
        """Removes nulls and repeats from a list, keeping the first of each value."""
        return call("unique", self)

    @define(
        Overload("list<T>, list<T> -> list<T>", _intersect_values, _intersect_lists, SCALARS),
        unit=Unit.SHARE,
        hint="Use two lists of the same type.",
        examples={
            "xs.set_intersection(xs.tail(2))": [1.0, 4.0],
            "m.keys().set_intersection(['a', 'b'])": ["a"],
        },
    )
    def set_intersection(self, other: Any) -> Expr:
        """Returns the elements of ``unique()`` that are also in the ``other`` list."""
        if isinstance(other, list | tuple | set | frozenset):
            constants = require_constants("set_intersection", other, "set_intersection(['a'])")
            other = concat_list(sorted(constants, key=lambda constant: str(constant.value)))
        return call("set_intersection", self, other)

    @define(
        Overload(
            "list<T> -> list<T>",
            lambda values: [value for value in values if value is not None],
            lambda lists: Segments.of(lists).drop_nulls().to_lists(),
        ),
        unit=Unit.KEEP,
        examples={"concat_list(x, missing).drop_nulls()": [2.5]},
    )
    def drop_nulls(self) -> Expr:
        """Removes the nulls from a list."""
        return call("drop_nulls", self)

    @define(
        Overload(
            "list<str> -> str",
            lambda values, separator: separator.join(
                value for value in values if value is not None
            ),
            lambda lists, separator: pc.binary_join(
                Segments.of(lists).drop_nulls().to_lists(), separator
            ),
        ),
        examples={"m.keys().join('/')": "7/a"},
    )
    def join(self, separator: str) -> Expr:
        """Joins a list of strings with a ``separator``, skipping nulls."""
        return call("join", self, params=(require_string("join", separator),))


def search_call(op: str, value: Any, target: Any) -> Expr:
    """Builds a search in which a constant string is a parameter, and anything else an argument."""
    if target is None:
        raise DefinitionError(f"{op}(None) is always null", "Pass a value to search for.")
    if isinstance(target, str):
        return call(op, value, params=(require_string(op, target),))
    return call(op, value, target)


def _concat_scalars(*args: MaskedColumn) -> MaskedColumn:
    size, width = len(args[0].nulls), len(args)
    elements = pa.concat_arrays([as_arrow(arg.values, arg.nulls) for arg in args])
    order = np.arange(size * width).reshape(width, size).T.ravel()
    lists = Segments(elements.take(order), np.arange(size + 1) * width).to_lists()
    return MaskedColumn(lists, np.zeros(size, dtype=bool), any_of(arg.errors for arg in args))


def _concat_lists(*args: MaskedColumn) -> MaskedColumn:
    nested = _concat_scalars(*args)
    parts = Segments.of(nested.values.values)
    lists = Segments(parts.elements, parts.offsets[:: len(args)]).to_lists()
    return MaskedColumn(lists, any_of(arg.nulls for arg in args), nested.errors)


@define(
    Overload("T, ... -> list<T>", lambda *values: [*values], _concat_scalars, SCALARS),
    Overload(
        "list<T>, ... -> list<T>",
        lambda *lists: None if None in lists else [value for values in lists for value in values],
        _concat_lists,
        SCALARS,
    ),
    unit=Unit.SHARE,
    nulls=Nulls.HANDLE,
    examples={"concat_list(x, n, missing)": [2.5, 7.0, None]},
)
def concat_list(*values: Any) -> Expr:
    """Creates a list from scalar ``values``, including nulls, or concatenates lists."""
    return call("concat_list", *require_operands("concat_list", values, minimum=1))
