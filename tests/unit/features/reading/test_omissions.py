"""Readers name the totals that they keep, and the rows and fields that they leave out."""

from __future__ import annotations

import json
import random
from pathlib import Path
from typing import Any

import pandas as pd
import pytest

from tondo.features.errors import BadInput
from tondo.features.reading import json_rows
from tondo.features.reading.files import data_file
from tondo.features.reading.format import Format
from tondo.features.reading.table import TypedRows

SCHEMA = {"shop": "str", "year": "int", "fee": "float"}


def read(path: Path, schema: dict[str, str] = SCHEMA) -> tuple[list[dict[str, Any]], str]:
    """The rows of a file, and the remarks."""
    file = TypedRows.from_file(data_file(path), schema, Format())
    rows = [row for table in file.tables() for row in table.to_pylist()]
    return rows, " ".join(map(str, file.remarks.messages()))


def remarks_on(frame: pd.DataFrame, path: Path, schema: dict[str, str] = SCHEMA) -> str:
    """Saves a frame, checks that all of its rows are read, and returns the remarks."""
    if path.suffix == ".json":
        frame.to_json(path, orient="records")
    else:
        frame.to_parquet(path, index=False)
    rows, remarks = read(path, schema)
    assert len(rows) == len(frame)
    return remarks


def sales(seed: int) -> pd.DataFrame:
    """The fees of five shops in three years."""
    generator = random.Random(seed)
    keys = [(f"shop {number}", year) for number in range(5) for year in (2022, 2023, 2024)]
    return pd.DataFrame(
        [(*key, generator.randrange(10_000) / 100) for key in keys], columns=[*SCHEMA]
    )


@pytest.mark.parametrize("name", ["a.parquet", "a.json"])
@pytest.mark.parametrize("seed", range(3))
def test_totals_in_typed_files_are_proven(tmp_path: Path, name: str, seed: int) -> None:
    """Those of ROLLUP in any order, and margins that are sums or means."""
    frame, path = sales(seed), tmp_path / name
    subtotals = frame.groupby("shop", as_index=False)["fee"].sum()
    rollup = pd.concat([frame, subtotals, pd.DataFrame({"fee": [frame["fee"].sum()]})])
    rollup = rollup.sample(frac=1, random_state=seed)
    row = rollup["shop"].isna().argmax() + 1
    expected = f"row {row} is a total of other rows, and 5 more"
    assert expected in remarks_on(rollup, path)
    for function in ("sum", "mean"):
        pivot = frame.pivot_table("fee", "shop", aggfunc=function, margins=True).reset_index()
        assert "row 6 is a total of other rows ('All')" in remarks_on(pivot, path)


@pytest.mark.parametrize(
    ("shops", "notes", "fees", "severity"),
    [
        ([*"abc", "All"], [*"xyz", None], [1, 2, 4, 7], "error"),
        ([*"abc", None], [*"xyz", None], [1, 2, 4, 7], "error"),
        ([*"abcd"], [*"xyz", None], [1, 2, 4, 7], "warning"),
        ([*"abcdefghijk"], [*"qrstuvwxyz", None], [*range(1, 11), 55], "error"),
        ([*"abc", "All"], [*"xyz", None], [1, 2, 4, 3], "warning"),
    ],
)
def test_a_total_that_may_be_a_coincidence_is_only_a_warning(
    tmp_path: Path, shops: list[Any], notes: list[Any], fees: list[int], severity: str
) -> None:
    """An error stops the load."""
    pd.DataFrame({"shop": shops, "note": notes, "fee": fees}).to_parquet(tmp_path / "a.parquet")
    schema = {"shop": "str", "note": "str", "fee": "float"}
    file = TypedRows.from_file(data_file(tmp_path / "a.parquet"), schema, Format())
    assert sum(map(len, file.tables())) == len(shops)
    assert [finding.severity for finding in file.remarks.messages()] == [severity]


@pytest.mark.parametrize("name", ["a.parquet", "a.json"])
def test_gaps_and_names_are_not_totals(tmp_path: Path, name: str) -> None:
    """Neither rows without a key nor a shop that is called Total."""
    for seed in range(20):
        frame = sales(seed)
        frame.loc[seed % 12, ["shop", "year"][: 1 + seed % 2]] = None
        frame.loc[12:, "shop"] = "Total"
        assert remarks_on(frame, tmp_path / name) == ""


def test_json_fields_that_appear_late(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Those of the schema are read, and others are named."""
    monkeypatch.setattr(json_rows, "_PIECE_ROWS", 2)
    objects = [{"shop": "a"}, {"shop": "b"}, {"shop": "c", "fee": 1.5, "Year": 2024}]
    (tmp_path / "a.json").write_text(json.dumps(objects))
    rows, remarks = read(tmp_path / "a.json")
    assert [row["fee"] for row in rows] == [None, None, 1.5]
    assert "skipped 'Year' (not present" in remarks


def test_json_after_the_end_of_an_array(tmp_path: Path) -> None:
    """Further arrays are read, and other objects are refused."""
    path = tmp_path / "a.json"
    path.write_text('[{"shop": "a"}]\n[]\n[{"shop": "b"}],[{"shop": "c"}];\n')
    assert [row["shop"] for row in read(path)[0]] == ["a", "b", "c"]
    path.write_text('[{"shop": "a"}]\n{"shop": "b"}\n')
    with pytest.raises(BadInput, match="extra objects after the JSON array"):
        read(path)


def test_csv_rows_with_values_only_in_other_columns(tmp_path: Path) -> None:
    """They are left out with a remark; rows without any value need none."""
    (tmp_path / "a.csv").write_text("shop,fee,clerk\na,1,ann\n,,\n,,bob\nb,2,cy\n")
    rows, remarks = read(tmp_path / "a.csv", {"shop": "str", "fee": "float"})
    assert len(rows) == 2
    assert remarks == "a.csv: skipped row 3 with values only in ignored columns"
