"""``@f.function`` builds typed expressions, and explains what it cannot use."""

from __future__ import annotations

from datetime import UTC, date, datetime
from typing import NamedTuple

import numpy as np
import pytest

import tondo.features as f
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.serial import to_data

AT, TEXT = datetime(2025, 1, 1, tzinfo=UTC), f.col("text")


class Parts(NamedTuple):
    head: str
    length: int | None


@f.function
def parts(text: str, *, separator: str = " ") -> Parts:
    return Parts(text.split(separator)[0], len(text))


def view(**features):
    return f.RequestView("v", request={"text": str, "n": int}, features=features)


def test_fields_and_constants_survive_serialization():
    original = view(
        **parts(TEXT), city=parts(TEXT, separator=",").head, more=parts(TEXT).length + 1
    )
    assert f.RequestView.test(
        from_data(to_data(original)), {"text": "New York, NY", "n": 0}, AT
    ) == {
        "head": "New",
        "length": 12,
        "city": "New York",
        "more": 13,
    }


def test_plain_values_call_the_function_directly():
    @f.function(load=lambda: 10)
    def shifted(offset, n: int) -> int:
        return offset + n

    assert (parts("a b"), shifted(1)) == (("a", 3), 11)


def test_the_fingerprint_follows_the_code_but_not_its_examples():
    def fingerprint(step, **options):
        def add(n: int) -> int:
            return n + step

        return view(y=f.function(**options)(add)(f.col("n"))).fingerprint

    assert fingerprint(1) == fingerprint(1, examples=[{"n": 3}]) != fingerprint(2)


def untyped(text) -> int: ...
def dated(text: str) -> date: ...
def arrays(n: np.ndarray) -> np.ndarray: ...
def lists(text: list[str]) -> list[int]: ...


@pytest.mark.parametrize(
    ("build", "message"),
    [
        (lambda: parts(TEXT), r"Select one, as in parts\(…\)\['head'\]"),
        (lambda: f.last(parts(TEXT)), "Select one"),
        (lambda: parts(TEXT)["haed"], "head"),
        (lambda: parts(f.col("n")).head, "has type str, but its argument has type int"),
        (lambda: parts(TEXT, TEXT), "too many positional"),
        (lambda: parts(TEXT, separator=f.days(1)), "timedelta"),
        (lambda: f.function(untyped)(TEXT), "no type annotation"),
        (lambda: f.function(dated), "Use datetime"),
        (lambda: f.function(batch=True)(arrays), "returns="),
        (lambda: f.function(returns=float)(arrays)(TEXT), "batch=True"),
        (lambda: f.function(lists)(TEXT), "batch=True"),
        (lambda: f.function(requirements=["numpy>=2"])(lists), f"numpy=={np.__version__}"),
        (lambda: f.function(files=["nowhere.bin"])(lists)(TEXT), "nowhere.bin not found"),
        (lambda: f.function(load=lambda: 1)(lists), "first one receives the result of load"),
        (lambda: f.function(time_limit=5)(lists), "time_limit"),
        (lambda: f.function(memory=512)(lists), "number of bytes"),
        (lambda: f.function(examples=["a"])(lists)(TEXT), "'text': …"),
        (lambda: f.Expect({"long": parts(TEXT).length > 1}), "block ingestion"),
    ],
)
def test_mistakes_are_explained(build, message):
    with pytest.raises(f.DefinitionError, match=message):
        view(y=build())
