"""The cache of function results that a partition's heads share."""

import math

import pyarrow as pa
import pytest

from tondo.features.user_code.failures import FunctionUnavailable
from tondo.features.user_code.messages import ColumnResults
from tondo.features.user_code.recent_results import RecentResults
from tondo.features.user_code.specs import FunctionSpec

SPEC = FunctionSpec("text", "0" * 64, (), ())


def test_rows_are_computed_once_until_they_are_evicted():
    computed = []

    def compute(spec, dtypes, arrays):
        texts = [*map(repr, arrays[0].to_pylist())]
        if "inf" in texts:
            raise FunctionUnavailable("no model")
        computed.extend(texts)
        return ColumnResults([pa.array(texts)], {})

    cache = RecentResults(compute, max_bytes=20_000)

    def call(*numbers):
        computed.clear()
        (texts,) = cache(SPEC, ("float",), [pa.array(numbers)]).arrays
        assert texts.to_pylist() == [*map(repr, numbers)]
        return computed

    assert call(0.0, math.nan, 0.0) == ["0.0", "nan"]
    assert call(math.nan, -0.0, 0.0, None) == ["-0.0", "None"]
    with pytest.raises(FunctionUnavailable):
        call(1.0, math.inf)
    assert call(0.0, 1.0) == ["1.0"]
    call(*map(float, range(2, 200)))
    assert call(199.0, 0.0) == ["0.0"]
