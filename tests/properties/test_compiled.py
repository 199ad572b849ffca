"""The compiled module gives what the same steps in Python give, and refuses what does not fit."""

from __future__ import annotations

from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tondo.features.compiled import native
from tondo.features.online.reads import views
from tondo.features.values.keys import key_bytes, key_reader
from tondo.training.package import columns

KEYS = st.one_of(st.none(), st.booleans(), st.text(max_size=300), st.integers(-(2**63), 2**63 - 1))
NUMBERS = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(-(2**63), 2**63 - 1),
    st.floats(allow_nan=True, allow_infinity=True),
)
FINISHED = st.tuples(NUMBERS, st.sampled_from(["value", "empty", "error"]))


def test_it_is_built() -> None:
    """Without a C compiler Tondo works as well, but these tests would compare nothing."""
    assert native is not None, "Install a C compiler, and run make setup."


@given(st.lists(KEYS, min_size=1, max_size=4))
def test_keys_have_the_same_bytes(values: list[Any]) -> None:
    """Of all types, long texts included; a null is no key."""
    names = [f"part_{number}" for number in range(len(values))]
    assert key_reader(names)(dict(zip(names, values, strict=True))) == key_bytes(values)


@pytest.mark.parametrize("value", [2**63, -(2**63) - 1, "\ud800", [1], object()])
def test_what_is_no_key_raises_the_same_error(value: Any) -> None:
    """Too large numbers, half characters and other types."""
    with pytest.raises((OverflowError, TypeError, UnicodeEncodeError)) as expected:
        key_bytes([value])
    with pytest.raises(expected.type):
        key_reader(["only"])({"only": value})


def test_a_missing_part_of_a_key_is_named() -> None:
    """As by the row itself."""
    with pytest.raises(KeyError, match="second"):
        key_reader(["first", "second"])({"first": 1})


@given(st.data())
def test_results_are_parted_alike(data: st.DataObject) -> None:
    """In any order, also some of them only or twice."""
    results = data.draw(st.lists(FINISHED, min_size=1, max_size=9))
    places = data.draw(st.lists(st.integers(0, len(results) - 1), min_size=1, max_size=9))
    found = views.build_splitter(places)(results)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(views, "native", None)
        expected = views.build_splitter(places)(results)
    assert repr(found) == repr(expected)
    assert all(type(part) is list for part in (*found, *expected))


@given(st.integers(1, 5).flatmap(lambda n: st.lists(st.tuples(*[NUMBERS] * n), min_size=1)))
def test_rows_make_the_same_matrix(rows: list[tuple[Any, ...]]) -> None:
    """With nulls, bools, and numbers beyond the range of the matrix."""
    found = columns.matrix_from_rows(rows)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(columns, "native", None)
        expected = columns.matrix_from_rows(rows)
    np.testing.assert_array_equal(found, expected)
    assert found.dtype == expected.dtype == np.float32


@pytest.mark.parametrize("rows", [[(1.0,), (1.0, 2.0)], [("1",)], [(1.0,), None], [({},)]])
def test_rows_that_make_no_matrix_are_refused(rows: list[Any]) -> None:
    """None of their values ends up beside the matrix."""
    with pytest.raises((TypeError, ValueError)):
        columns.matrix_from_rows(rows)


@given(st.data())
def test_no_trees_lead_out_of_the_memory(data: st.DataObject) -> None:
    """Whatever the arrays and matrices are, there is a score or an error."""
    size = data.draw(st.integers(1, 8))

    def numbers(low: int, high: int, dtype: type, length: int = size) -> Any:
        drawn = data.draw(st.lists(st.integers(low, high), min_size=length, max_size=length))
        return np.array(drawn, dtype=dtype)

    choices = [(data.draw(st.integers(-1, 3)), 2, 2, bytes(4))] * data.draw(st.integers(0, 2))
    scores = np.zeros(data.draw(st.integers(0, 70)))
    matrix = numbers(-3, 3, np.float32, 2).repeat(len(scores)).reshape(-1, 2)
    try:
        trees = native.Trees(
            numbers(-2, 9, np.int32),
            numbers(-2, 9, np.int32),
            numbers(-2, 2, np.float32),
            numbers(-2, 2, np.float32, data.draw(st.sampled_from([size, 1]))),
            np.zeros(data.draw(st.integers(0, 2)), np.float32),
            data.draw(st.integers(-1, 9)),
            data.draw(st.integers(-1, 20)),
            True,
            choices,
        )
        trees.predict(np.ascontiguousarray(matrix), data.draw(st.integers(-1, 3)), scores)
    except ValueError, IndexError:
        return
    assert np.isfinite(scores).all()
