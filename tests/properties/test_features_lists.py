"""Packed lists and records sort like their elements, and can be unpacked without loss."""

from __future__ import annotations

import math
from itertools import product
from typing import Any

import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tondo.features.algebra.lists import (
    get_field_decoder,
    get_list_decoder,
    pack_lists,
    pack_record,
    to_sortable_array,
)
from tondo.features.values.dtypes import to_arrow

INT64 = st.integers(-(2**63), 2**63 - 1)
ITEMS: dict[str, st.SearchStrategy[Any]] = {
    "bool": st.booleans(),
    "float": st.one_of(st.sampled_from([0.0, -0.0, math.nan, 5e-324]), st.floats()),
    "int": INT64,
    "str": st.one_of(
        st.text(st.sampled_from("\0\1\2\xff"), max_size=4),
        st.text(st.characters(exclude_categories=["Cs"]), max_size=4),
    ),
    "time": st.integers(0, 2**50),
}


def rank(values: list[Any]) -> list[Any]:
    """How a list compares: null is the lowest element, then NaN."""
    return [(0, 0) if v is None else (1, 0) if v != v else (2, v) for v in values]


@pytest.mark.parametrize("item", sorted(ITEMS))
@given(data=st.data())
def test_packed_lists_are_in_the_order_of_the_lists(item: str, data: st.DataObject) -> None:
    """Element by element, a shorter list first; equal lists have equal bytes."""
    strategy = st.lists(st.one_of(st.none(), ITEMS[item]), max_size=3)
    lists = data.draw(st.lists(st.one_of(st.none(), strategy), max_size=6))
    dtype, start = f"list<{item}>", data.draw(st.integers(0, 2))
    forms = pack_lists(pa.array(lists, to_arrow(dtype)).slice(start))
    known = [(values, form) for values, form in zip(lists[start:], forms, strict=True) if form]
    assert [form is None for form in forms] == [values is None for values in lists[start:]]
    for values, form in known:
        assert repr(rank(get_list_decoder(dtype)(form))) == repr(
            rank([_positive(v) for v in values])
        )
        for others, other in known:
            assert (form < other) == (rank(values) < rank(others))
            assert (form == other) == (rank(values) == rank(others))


@given(dtypes=st.lists(st.sampled_from(sorted(ITEMS)), min_size=1, max_size=4), data=st.data())
def test_packed_records_are_in_the_order_of_their_fields(
    dtypes: list[str], data: st.DataObject
) -> None:
    """Columns and single records give the same bytes, from which each field can be read."""
    record = st.tuples(*(st.none() | ITEMS[dtype] for dtype in dtypes))
    records = data.draw(st.lists(record, min_size=2, max_size=8))
    record_type = pa.struct([(str(i), to_arrow(dtype)) for i, dtype in enumerate(dtypes)])
    forms = to_sortable_array(pa.array(records, record_type).slice(1)).to_pylist()
    records = [[_positive(value) for value in each] for each in records[1:]]
    assert forms == [pack_record(each, dtypes) for each in records]
    for position in range(len(dtypes)):
        fields = get_field_decoder(dtypes, position)(b"".join(forms))
        assert repr(fields) == repr([each[position] for each in records])
    for (left, left_form), (right, right_form) in product(
        zip(records, forms, strict=True), repeat=2
    ):
        assert (left_form < right_form) == (rank(left) < rank(right))


def _positive(value: Any) -> Any:
    return value + 0.0 if isinstance(value, float) else value
