"""A single tensor that states its layout means the same to every version of a model."""

import random

import numpy as np
import orjson
import pytest

from tondo.features.durations import HOUR
from tondo.features.errors import BadInput
from tondo.features.testing import ManualClock
from tondo.serving.inference.request import read_infer_request
from tondo.serving.inference.scores import build_feature_matrix
from tondo.serving.inference.tensor_use import TensorUse

COLUMNS = ("amount", "city", "age")
CODES = {"city": {"Oslo": 0, "Lima": 1, "Pune": 2}}


def _matrix(rows, parameters):
    tensor = {"name": "features", "datatype": "FP32", "shape": [len(rows), 3], "data": rows}
    body = orjson.dumps({"inputs": [{**tensor, "parameters": parameters}]})
    return build_feature_matrix(read_infer_request(body, b"").tensors, COLUMNS, CODES)


@pytest.mark.parametrize("seed", range(20))
def test_names_win_over_positions(seed):
    """The client has read the metadata of a version with another order and other cities."""
    rng = random.Random(seed)
    columns, cities = rng.sample(COLUMNS, 3), rng.sample([*CODES["city"], "Bern", "Cork"], 4)
    rows = [{"amount": n + 0.5, "city": city, "age": -n} for n, city in enumerate([*cities, None])]
    coded = [{**row, "city": row["city"] and cities.index(row["city"])} for row in rows]
    sent = [[row[name] for name in columns] for row in coded]
    expected = [[r["amount"], CODES["city"].get(r["city"], np.nan), r["age"]] for r in rows]
    actual = _matrix(sent, {"columns": columns, "categories": {"city": cities}})
    np.testing.assert_array_equal(actual, expected)
    assert actual.flags.c_contiguous


@pytest.mark.parametrize(
    ("parameters", "message"),
    [
        ({"columns": ["amount", "city", "height"]}, "the model expects amount, city, age"),
        ({"columns": ["amount", "city", "city"]}, "the model expects"),
        ({"columns": "amount,city,age"}, "must be a list of strings"),
        ({"categories": {"age": ["young"]}}, r"categorical columns \(city\)"),
        ({"categories": {"city": ["Oslo"]}}, "1 is not a valid category code"),
    ],
)
def test_a_layout_that_does_not_fit_is_refused(parameters, message):
    """The tensor is never read by position instead."""
    with pytest.raises(BadInput, match=message):
        _matrix([[1, 1, 1]], parameters)


def test_a_replica_reports_its_riskiest_clients_for_an_hour():
    clock = ManualClock(HOUR)
    use = TensorUse(clock)
    use.record("m", is_positional=True)
    clock.advance(HOUR // 2)
    use.record("m", is_positional=False)
    seen = [use.recent("other")]
    for _ in range(3):
        seen.append(use.recent("m"))
        clock.advance(HOUR // 2)
    assert seen == ["", "positional", "named", ""]
