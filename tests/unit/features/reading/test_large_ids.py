"""An unsigned 64-bit id is the same string, in whatever form it arrives."""

import json
import random

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tondo.features.batch.join import spine_column
from tondo.features.errors import BadInput
from tondo.features.reading.files import data_file
from tondo.features.reading.format import Format
from tondo.features.reading.preview import preview
from tondo.features.reading.table import TypedRows
from tondo.features.reading.type_inference import infer_logical_type

IDS = [0, 2**63 - 1, 2**63, 2**64 - 1, *(random.Random(n).getrandbits(64) for n in range(50))]
TEXTS = [*map(str, IDS)]


@pytest.mark.parametrize("name", ["a.parquet", "a.csv", "a.ndjson"])
def test_ids_are_strings_in_every_format(tmp_path, name):
    """A preview suggests the type that works, and so does the refusal of int."""
    pq.write_table(pa.table({"id": pa.array(IDS, pa.uint64())}), tmp_path / "a.parquet")
    (tmp_path / "a.csv").write_text("\n".join(["id", *TEXTS]))
    (tmp_path / "a.ndjson").write_text("\n".join(json.dumps({"id": each}) for each in IDS))
    file = data_file(tmp_path / name)
    assert preview(file, Format()).columns[0].type == "str"
    assert next(TypedRows.from_file(file, {"id": "str"}, Format()).tables())[0].to_pylist() == TEXTS
    with pytest.raises(BadInput, match=r"Hint: .*as str"):
        next(TypedRows.from_file(file, {"id": "int"}, Format()).tables())


def test_a_spine_has_the_same_keys():
    """Signed integers stay an error, because 7 may have been 007."""
    spine = pa.table({"id": pa.array(IDS, pa.uint64()), "n": range(len(IDS))})
    assert spine_column(spine, "id", "str").to_pylist() == TEXTS
    with pytest.raises(BadInput, match="expected type str"):
        spine_column(spine, "n", "str")


@pytest.mark.parametrize(
    ("values", "dtype"),
    [
        (pa.array([2**63 - 1, None], pa.uint64()), "int"),
        (pa.array([None], pa.uint64()), "int"),
        (pa.chunked_array([[1], [2**63]], pa.uint64()), "str"),
        (pa.array(["Søren".encode(), None]), "str"),
        (pa.array([b"\xff"]), None),
    ],
)
def test_values_decide_the_type_of_unsigned_and_binary_columns(values, dtype):
    """Impala stores text as binary."""
    assert infer_logical_type(values)[0] == dtype
