"""A chain routes and combines the rows of a batch as it does those of a request."""

from random import Random
from types import SimpleNamespace

import pyarrow as pa
import pytest

from tondo.features.errors import BadInput
from tondo.serving.batch_chains import ChainBatch
from tondo.serving.inputs.body import Request, Row
from tondo.serving.inputs.fields import compile_field
from tondo.serving.models.chain import Chain, ChainRun

TYPES = {"city": "str", "size": "int", "new": "bool", "x": "float", "earlier": "float"}
CONDITIONS = [{"city": ["a", "b"]}, {"size": [1, 2]}, {"new": ["yes"]}, {"p0": [0.2, 0.7]}, {}, {}]


def score(part, fields):
    return (fields["x"] + (fields.get("earlier") or 0) + int(part.name[1]) / 7) % 1


@pytest.mark.parametrize("seed", range(60))
def test_a_batch_equals_a_request(seed):
    random = Random(seed)
    choice = random.choice
    values = {"city": [*"abc", None], "size": [0, 1, 2, 3, None], "new": [True, False, None]}
    rows = [{n: choice(v) for n, v in values.items()} | {"x": random.random()} for _ in range(30)]
    parts = [{"name": "p0", "model": "m", "when": choice([{}, {}, CONDITIONS[0]])}]
    for name in ("p1", "p2"):
        reads = choice([{}, {"earlier": "p0"}])
        when, unless = choice(CONDITIONS) | choice(CONDITIONS), choice(CONDITIONS)
        parts.append({"name": name, "model": "m", "reads": reads, "when": when, "unless": unless})
    chain = Chain.from_data({"parts": parts, "weights": choice([{}, {"p1": 3.0, "p2": 1.0}])})
    shape = SimpleNamespace(keys=(), shared=(), fields=[compile_field(*f) for f in TYPES.items()])
    request = Request(tuple(Row({}, row) for row in rows), None)
    run = ChainRun(chain, request, lambda _: shape)
    table = pa.Table.from_pylist(rows)
    batch = ChainBatch(chain, lambda: iter([table[:11], table[11:]]), {"p0": 1, "p1": 2, "p2": 3})
    for part in chain.parts:
        indexes, own = run.build_part_request(part)
        predictions = [score(part, row.request) for row in own.rows]
        run.note(
            part, indexes, {"predictions": predictions, "model": {}, "degradation": {"level": 0}}
        )
        scores = [score(part, row) for each in batch.rows_for(part) for row in each.to_pylist()]
        batch.note(part, [pa.table({"prediction": pa.array(scores, pa.float64())})])
    if not all(run.answers):
        with pytest.raises(BadInput, match="no part of the chain"):
            batch.check_complete()
        return
    result = pa.concat_tables(batch.results("chain", "run"))
    assert result["prediction"].to_pylist() == run.predictions()
    assert result["p1_version"].to_pylist() == [2 if "p1" in each else None for each in run.answers]
