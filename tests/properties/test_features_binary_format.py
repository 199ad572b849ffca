"""The reader of partials reverses their writer, and reports truncated or invalid data."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from tondo.features.algebra.bytes import BinaryReader, BinaryWriter, encode_integer
from tondo.features.errors import DamagedData

INTEGERS = st.builds(lambda n, bits: n << bits, st.integers(), st.sampled_from([0, 56, 500, 1_100]))
SCALARS = st.none() | st.booleans() | INTEGERS | st.floats() | st.text() | st.binary()


@given(value=SCALARS | st.lists(SCALARS), time=st.integers(-(2**63), 2**63 - 1))
@example(value=[-(2**63), 2**63, -(2**63) - 1, 2**62, -65, -0.0, "é" * 99], time=-1)
def test_the_reader_reverses_the_writer(value, time):
    out = BinaryWriter()
    out.integer(time)
    out.time(time)
    out.value(value)
    out.integer(time**3)

    def read(data):
        reader = BinaryReader(data, 1)
        return [reader.integer(), reader.time(), reader.value(), reader.integer()]

    data = b"a" + out.done()
    assert repr(read(data)) == repr([time, time, value, time**3])
    for size in range(1, len(data)):
        with pytest.raises(DamagedData):
            read(data[:size])


@pytest.mark.parametrize("bits", [7, 8, 15, 55, 56, 62, 63, 64, 71])
def test_an_integer_takes_the_fewest_bytes(bits):
    for number in (2**bits - 1, 2**bits, -(2**bits), -(2**bits) - 1):
        size = next(n for n in range(1, 12) if -(256**n) <= 2 * number < 256**n)
        expected = bytes([192 + size]) + number.to_bytes(size, "little", signed=True)
        assert encode_integer(number) == (b"\xbf" if number == 127 else expected)


INVALID = [b"", b"?", b"i\xc0", b"i\xff\x00", b"sA\xff", b"b\x00", b"l\xc4\xff\xff\xff\x7f"]


@pytest.mark.parametrize("data", [*INVALID, b"lA" * 10**6, b"i" + b"\xff" * 10**6], ids=len)
def test_invalid_values_are_reported(data):
    """Unknown tags, impossible lengths, invalid UTF-8, endless nesting, and a wrong offset."""
    for offset in (0, -1, 10**7):
        with pytest.raises(DamagedData):
            BinaryReader(data, offset).value()
