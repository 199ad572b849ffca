"""What is logged comes out of the committer as it was answered, whatever the values are."""

from __future__ import annotations

import json
from typing import Any

import pyarrow as pa
from hypothesis import given
from hypothesis import strategies as st

from tests.support.logged import logged
from tondo.features.online.blocks import ServedBlock
from tondo.features.online.served import Position, Served
from tondo.serving.inputs.degradation import Degradation
from tondo.serving.inputs.fields import compile_field
from tondo.serving.inputs.plan import RequestShape
from tondo.serving.models.model import RespondingVersion, ScoreResult
from tondo.serving.prediction_logs.records import PredictionEntry

INTS = st.integers(-(2**63), 2**63 - 1)
TIMES = st.integers(0, 4_000_000_000_000_000)
TEXTS = st.text(st.characters(exclude_categories=("Cs",)), max_size=5)
VALUES = {
    "bool": st.booleans(),
    "float": st.floats(),
    "int": INTS,
    "str": TEXTS,
    "time": TIMES,
    "list<float>": st.lists(st.none() | st.floats(allow_nan=False), max_size=3),
    "list<str>": st.lists(st.none() | TEXTS, max_size=3),
    "list<int>": st.lists(st.none() | INTS, max_size=3),
    "list<bool>": st.lists(st.none() | st.booleans(), max_size=3),
    "map<str,int>": st.dictionaries(TEXTS, INTS, max_size=3),
}
PLAN = RequestShape(
    "svc",
    (compile_field("k", "str"),),
    (compile_field("n", "int"), compile_field("x", "float")),
    tuple(f"v__{i}" for i in range(len(VALUES))),
    tuple(VALUES),
    ("v",) * len(VALUES),
    frozenset(),
    False,
)
STATES = st.sampled_from(["value", "expired", "error"])
SERVED = st.builds(
    Served,
    st.tuples(*(st.none() | made for made in VALUES.values())).map(list),
    st.lists(STATES, min_size=len(VALUES), max_size=len(VALUES)),
    st.lists(st.sampled_from(["none", "default"]), min_size=len(VALUES), max_size=len(VALUES)),
    st.dictionaries(
        st.sampled_from("vw"),
        st.builds(Position, INTS, TIMES, st.lists(INTS, max_size=2).map(tuple)),
    ),
    TIMES,
)
ROWS = st.fixed_dictionaries(
    {"k": TEXTS, "n": st.none() | INTS, "x": st.floats(allow_nan=False, allow_infinity=False)}
)
JSON = ("entities", "request", "positions")
ANSWERS = st.lists(st.tuples(ROWS, SERVED, st.floats()), min_size=1, max_size=3)


@given(st.lists(ANSWERS, min_size=1, max_size=3), st.integers(1, 200))
def test_a_record_is_what_was_answered(answers: list[Any], times: int) -> None:
    """Every value, state and position, of requests of one row and of hundreds."""
    answers = [answer * times for answer in answers]
    table = logged(*(_entry(i, answer) for i, answer in enumerate(answers)))
    expected = [
        _row(f"r{i}", place, *one)
        for i, answer in enumerate(answers)
        for place, one in enumerate(answer)
    ]
    assert repr(_plain(table)) == repr(expected)


def _entry(number: int, answer: list[Any]) -> PredictionEntry:
    rows, served, predictions = (list(column) for column in zip(*answer, strict=True))
    scored = ScoreResult(predictions, ServedBlock.from_rows(served), Degradation(2, {}))
    return PredictionEntry(f"r{number}", RespondingVersion("f", 3, "a"), PLAN, rows, 7, scored, 9)


def _plain(table: pa.Table) -> list[dict[str, Any]]:
    """The rows with times as UTC µs, and JSON read."""
    columns = {
        name: column.cast(pa.int64()) if pa.types.is_timestamp(column.type) else column
        for name, column in zip(table.column_names, table.columns, strict=True)
    }
    rows = pa.table(columns).to_pylist()
    return [{n: json.loads(v) if n in JSON else v for n, v in row.items()} for row in rows]


def _row(request_id: str, place: int, row: Any, served: Served, prediction: float) -> Any:
    """The slow way: one value after another."""
    return {
        "request_id": request_id,
        "row": place,
        "service": "svc",
        "family": "f",
        "version": 3,
        "arm": "a",
        "at": served.at,
        "logged_at": 7,
        "latency_us": 9,
        "degradation": 2,
        "entities": {"k": row["k"]},
        "request": {"n": row["n"], "x": row["x"]},
        "prediction": prediction,
        "positions": {
            role: {"version": p.version, "cut": p.cut, "offsets": list(p.offsets)}
            for role, p in served.positions.items()
        },
        "states": served.states,
        "substitutes": served.substitutes,
        **{
            name: list(value.items()) if isinstance(value, dict) else value
            for name, value in zip(PLAN.outputs, served.values, strict=True)
        },
    }
