"""The C decoder of partials agrees with the Python one, on valid and on truncated data."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from tondo.features.algebra.bytes import BinaryReader, BinaryWriter, PythonReader
from tondo.features.errors import DamagedData

pytestmark = pytest.mark.parametrize("reader_type", [PythonReader, BinaryReader])
INTEGERS = st.builds(lambda n, bits: n << bits, st.integers(), st.sampled_from([0, 56, 500, 1_100]))
SCALARS = st.none() | st.booleans() | INTEGERS | st.floats() | st.text() | st.binary()
COUNTS = st.dictionaries(st.integers(-70, 200) | st.floats(allow_nan=False), st.integers(1, 200))


@given(value=SCALARS | st.lists(SCALARS), time=st.integers(-(2**63), 2**63 - 1), counts=COUNTS)
@example(value=[-(2**63), 2**63, -(2**63) - 1, -65, -0.0, "é" * 99], time=-1, counts={})
def test_readers_reverse_the_writer(reader_type: Any, value: Any, time: int, counts: Any) -> None:
    """Every method reads what was written, and every truncation is reported."""
    out = BinaryWriter()
    for _ in range(3):
        out.times(time, 1)
    out.value(None)
    out.value(value)
    for key, count in counts.items():
        out.value(key)
        out.integer(count)
    out.integers(time, time**3)

    def read(data: bytes) -> list[Any]:
        reader = reader_type(data, 1)
        assert not reader.skip_if_next(b"c")
        assert reader.skip_if_next(reader.peek(1))
        events = [reader.time(), reader.timestamps(1), reader.times(), reader.event_entry()]
        return [*events, reader.value_counts(len(counts)), reader.integers(2), reader.offset]

    data = b"ab" + out.done()
    expected = [time, (1,), (time, 1), (time, 1, None, value), counts, [time, time**3], len(data)]
    assert repr(read(data)) == repr(expected)
    for size in range(1, len(data)):
        with pytest.raises(DamagedData):
            read(data[:size])


@pytest.mark.parametrize(
    "data", [b"", b"?", b"i\xc0", b"i\xff\x00", b"sA\xff", b"b\x00", b"l\xc4\xff\xff\xff\x7f"]
)
def test_invalid_values_are_reported(reader_type: Any, data: bytes) -> None:
    """Unknown tags, impossible lengths, invalid UTF-8, and an offset beyond the end."""
    for offset in (0, 99):
        with pytest.raises(DamagedData):
            reader_type(data, offset).value()
