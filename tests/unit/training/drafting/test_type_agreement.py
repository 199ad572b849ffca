"""``tondo init`` gives a column the type that ingest infers, unless it can read more from it."""

import json

import pytest

from tondo.features.reading.files import data_file
from tondo.features.reading.format import Format
from tondo.features.reading.table import MultiFileTable
from tondo.features.reading.type_inference import to_logical_type
from tondo.training.drafting.read.stage import read_tables

SAME = {
    "int": [["3", "-12", "NA"], ["0", "1"], ["9007199254740", "7"]],
    "float": [["1.5", "2"], [".5", "5."], ["1.2e6", "0.25"], ["inf", "0.5"], ["-0.5", "null"]],
    "bool": [["true", "false"], ["True", "False", ""]],
    "time": [["2025-01-31", "2025-02-01"], ["2025-01-31 10:00:00"], ["2025-01-31T10:00:00Z"]],
    "str": [["007", "12"], ["+44", "+33"], ["12E5", "34E7"], ["yes", "no"], ["a1", "2"]],
}
REFINED = [
    (["1.0", "2.0"], "float", "int"),
    (["$3.50", "$4.25"], "str", "float"),
    (["31/01/2025", "15/02/2025"], "str", "time"),
]


@pytest.mark.parametrize(
    ("texts", "ingested", "drafted"),
    [*((texts, dtype, dtype) for dtype, cases in SAME.items() for texts in cases), *REFINED],
)
def test_init_keeps_or_refines_the_type_of_text(tmp_path, texts, ingested, drafted):
    path = tmp_path / "t.csv"
    path.write_text("n,x\n" + "".join(f"{n},{text}\n" for n, text in enumerate(texts * 10)))
    schema = MultiFileTable.from_files([data_file(path)], {}, Format()).schema
    assert to_logical_type(schema.field("x").type)[0] == ingested
    assert read_tables([path], Format())[0].columns["x"].dtype == drafted


def test_hashed_ids_in_json_are_strings_as_in_ingest(tmp_path):
    path, ids = tmp_path / "t.ndjson", [7, 2**63, 2**64 - 1]
    path.write_text("\n".join(json.dumps({"n": 1, "x": each}) for each in ids))
    assert read_tables([path], Format())[0].columns["x"].values.to_pylist() == [*map(str, ids)]
