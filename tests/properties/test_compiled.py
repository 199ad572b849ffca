"""The compiled module gives what the same steps in Python give, and refuses what does not fit."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tondo.features.compiled import native
from tondo.features.online.reads import views
from tondo.features.values.keys import key_bytes, key_reader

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
