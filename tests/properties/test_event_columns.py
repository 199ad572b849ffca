"""Events keep their values from typed columns through the log and back, without becoming rows."""

import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tondo.features import Source
from tondo.features.stream import event_batch
from tondo.features.stream.classifier import ACCEPTED, EventClassifier
from tondo.features.stream.embedded import EmbeddedLog
from tondo.features.stream.event_batch import EventBatch
from tondo.features.stream.rows import pack_rows, pack_table
from tondo.features.testing import ManualClock
from tondo.features.values.dtypes import to_arrow

INTS, TIMES = st.integers(-(2**63), 2**63 - 1), st.integers(-(10**16), 10**17)
TEXTS = st.text() | st.sampled_from(["", '",\n  "', "%b", "\\"])
SCALARS = {"bool": st.booleans(), "float": st.floats(), "int": INTS, "str": TEXTS, "time": TIMES}
VALUES = (
    SCALARS
    | {f"list<{name}>": st.lists(st.none() | each, max_size=3) for name, each in SCALARS.items()}
    | {
        f"map<str,{name}>": st.dictionaries(TEXTS, st.none() | each, max_size=2)
        for name, each in SCALARS.items()
    }
)
DTYPES = st.lists(st.sampled_from([*VALUES]), min_size=1, max_size=3)
RESERVED = st.sampled_from(
    [{}] * 6
    + [{"__problem": "bad"}, {"__positions": {"a": [1]}}, {"other": [1, "a"]}]
    + [{"__problem": "late", "__outcome": 1, "__message": {"__topic": "t"}}]
)


def classifier_for(dtypes, quarantined=()):
    schema = {"at": "time", **{f"c%{n}": dtype for n, dtype in enumerate(dtypes)}}
    source = Source("s", table="lake.s", stream="s", event_time="at", schema=schema)
    return EventClassifier(source, 0, quarantined=dict.fromkeys(quarantined, "poison")), schema


def rows_of(dtypes):
    values = {f"c%{n}": st.none() | VALUES[dtype] for n, dtype in enumerate(dtypes)}
    return st.lists(st.fixed_dictionaries({"at": TIMES, **values}), min_size=1, max_size=6)


def table_of(rows, schema):
    return pa.Table.from_pylist(rows, pa.schema({n: to_arrow(t) for n, t in schema.items()}))


def describe(block):
    parts = block.events.to_pylist(), block.outcomes.tolist(), sorted(block.reasons.items())
    return repr((*parts, block.end, block.newest, block.events.schema))


@given(DTYPES, st.data())
def test_typed_columns_come_back_as_they_were(dtypes, data):
    (classify, schema), rows = classifier_for(dtypes), data.draw(rows_of(dtypes))
    table = table_of(rows, schema)
    assert pack_table(table).packed == pack_rows([{n: row[n] for n in schema} for row in rows])
    block = classify(EventBatch(0, [5] * len(rows), pack_table(table).packed))
    block.events.validate(full=True)
    assert set(block.outcomes) == {ACCEPTED}
    assert repr(block.events.select([*schema]).to_pylist()) == repr(table.to_pylist())


@given(DTYPES, st.booleans(), st.sets(st.integers(6, 12), max_size=2), st.data())
def test_a_batch_is_classified_like_its_events(dtypes, has_changed, quarantined, data):
    rows = data.draw(rows_of(data.draw(DTYPES) if has_changed else dtypes))
    packed = pack_rows([row | data.draw(RESERVED) for row in rows])
    packed = [data.draw(st.sampled_from([row, row, row, None])) for row in packed]
    events, (classify, _) = (
        EventBatch(7, [5] * len(rows), packed),
        classifier_for(dtypes, quarantined),
    )
    assert describe(classify(events)) == describe(classify([*events]))


@pytest.mark.parametrize("segment_bytes", [100, 10**6])
def test_valid_events_are_not_unpacked(tmp_path, monkeypatch, segment_bytes):
    classify, schema = classifier_for(["str", "list<time>"])
    table = table_of([{"at": n, "c%0": str(n), "c%1": [n]} for n in range(9)], schema)
    monkeypatch.setattr(event_batch, "unpack_row", None)
    with EmbeddedLog(tmp_path, 1, ManualClock(10), segment_bytes=segment_bytes) as log:
        for start in range(0, 9, 3):
            log.append(0, pack_table(table.slice(start, 3)))
        assert classify(log.read(0, 2, 5)).events.select([*schema]).equals(table.slice(2, 5))
