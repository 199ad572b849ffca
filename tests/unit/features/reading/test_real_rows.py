"""Real rows that resemble totals or notes are never lost."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from tondo.features.reading.files import data_file
from tondo.features.reading.format import Format
from tondo.features.reading.preview import preview
from tondo.features.reading.table import TypedRows
from tondo.training.drafting.read.stage import read_tables

NAMES = [
    *("Total", "Total Gym", "Total knee revision", "Sum 41", "Sum", "SUM", "All", "Average"),
    *("Colgate Total", "Grand Total", "Mean", "Max", "Ines Berg", "Note: arrived broken"),
    *("Created by Hand", "The Man Who Knew Too Much"),
]
SHOPS = ["shop,town,sales", *(f"Shop {n},Graz,{10 + n}" for n in range(30))]
"""The sales add up to 735."""


def read(path: Path, lines: list[str]) -> tuple[list[str], str]:
    """The first cell of each row that is read from the lines, and the remarks."""
    path.write_text("\n".join(lines) + "\n")
    names = lines[0].split(",")
    rows = TypedRows.from_file(data_file(path), dict.fromkeys(names, "str"), Format())
    found = [name for table in rows.tables() for name in table[names[0]].to_pylist()]
    return found, " ".join(map(str, rows.remarks.messages()))


def table(generator: random.Random) -> list[str]:
    """A table in which some rows, often the last, have a misleading name and empty cells."""
    cells = {
        "town": lambda: generator.choice(["Graz", "Linz", "St. Anton"]),
        "opened": lambda: f"2021-03-{generator.randint(1, 28):02}",
        "staff": lambda: str(generator.randint(20, 900)),
        "sales": lambda: f"{generator.uniform(100, 9_000):.2f}",
        "flag": lambda: str(generator.randint(0, 1)),
    }
    columns = generator.sample(list(cells), generator.randint(1, 5))
    # Among ids, a row that also lacks its time is not data.
    name = generator.choice(["Shop {}", "Acme", *([] if "opened" in columns else ["K{}"])])
    count = generator.choice([6, 15, 60, 300])
    rows = [[name.format(n), *(cells[c]() for c in columns)] for n in range(count)]
    for place in {generator.randrange(count), generator.choice([0, count - 2, count - 1]), -1}:
        share = generator.choice([0, 0.5, 1])
        others = ["" if generator.random() < share else cell for cell in rows[place][1:]]
        rows[place] = [generator.choice(NAMES), *others]
    return [",".join(row) for row in (["name", *columns], *rows)]


@pytest.mark.parametrize(
    "count",
    [
        60,
        pytest.param(600, marks=pytest.mark.thorough),
        pytest.param(4_000, marks=pytest.mark.release),
    ],
)
def test_no_real_row_is_lost(tmp_path: Path, count: int) -> None:
    """Their numbers are random, so none of them is a total."""
    for seed in range(count):
        lines = table(random.Random(seed))
        found, remarks = read(tmp_path / "a.csv", lines)
        assert found == [line.split(",")[0] for line in lines[1:]], (seed, remarks)


@pytest.mark.parametrize(
    ("line", "looks"),
    [
        *((line, "a total") for line in ("Total,,99", "Total Gym,,12", "Average,,31", "All,,40")),
        ("Source: our tills,,", "a note"),
    ],
)
def test_a_doubtful_row_is_kept_and_named(tmp_path: Path, line: str, looks: str) -> None:
    """When loading, previewing and drafting a project."""
    path, remark = tmp_path / "a.csv", f"kept row 31, which looks like {looks}"
    found, remarks = read(path, [*SHOPS, line])
    assert len(found) == 31
    assert remark in remarks
    assert remark in preview(data_file(path), Format()).form
    assert remark in " ".join(map(str, read_tables([path], Format())[0].findings))


def test_a_complete_last_row_named_total_is_kept_and_named(tmp_path: Path) -> None:
    """It may be the company."""
    lines = ["company,staff", *(f"{name},70" for name in "ABCDEFG"), "Total,100"]
    found, remarks = read(tmp_path / "a.csv", lines)
    assert found[-1] == "Total"
    assert "looks like a total" in remarks


@pytest.mark.parametrize("end", [["Total,,735"], ["Average,,24.5", "All,,735"], ["Sum,-,735"]])
def test_sums_and_means_are_left_out(tmp_path: Path, end: list[str]) -> None:
    """The numbers are the evidence."""
    found, remarks = read(tmp_path / "a.csv", [*SHOPS, *end])
    assert len(found) == 30
    assert "skipped row 31 with totals" in remarks


def test_the_total_of_several_pieces_is_left_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It is more than the sum of the last piece."""
    monkeypatch.setattr("tondo.features.reading.delimited._BLOCK_BYTES", 4_000)
    lines = [SHOPS[0], *SHOPS[1:] * 20, f"Total,,{735 * 20}"]
    assert len(read(tmp_path / "a.csv", lines)[0]) == 600
