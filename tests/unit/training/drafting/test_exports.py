"""Exports of accounts and reports: their negative amounts are read, and their totals named."""

from __future__ import annotations

import random
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.training.drafting.saved_files import bookings, draft, loaded, write
from tondo.app.errors import BadInput
from tondo.features.reading.files import data_file
from tondo.features.reading.format import Format
from tondo.features.reading.preview import preview

NEGATIVES = ["{}-", "({})", "\u2212{}"]


@pytest.mark.parametrize("negative", NEGATIVES)
@pytest.mark.parametrize("signs", [",.", ".,"])
@pytest.mark.parametrize("share", [0.3, 1.0])
def test_preview_reads_negative_amounts(
    tmp_path: Path, negative: str, signs: str, share: float
) -> None:
    """With either decimal sign, even if only negative amounts show it; their total is left out."""
    generator = random.Random(1)
    cents = [
        generator.randrange(1, 10**6) * (-1) ** (generator.random() < share) for _ in range(30)
    ]
    texts = [
        (negative if n < 0 else "{}")
        .format(f"{abs(n) / 100:,.2f}")
        .translate(str.maketrans(",.", signs))
        for n in (*cents, sum(cents))
    ]
    names = [*(f"shop {number}" for number in range(30)), "Total"]
    lines = ["shop;amount", *map(";".join, zip(names, texts, strict=True))]
    (tmp_path / "a.csv").write_text("\n".join(lines) + "\n", encoding="utf-8")
    amount = preview(data_file(tmp_path / "a.csv"), Format(), rows=40).columns[1]
    assert (amount.type, amount.values) == ("float", [n / 100 for n in cents])


@pytest.mark.parametrize("text", ["123.45 CR", "123.45Dr", "65-", "(1)"])
def test_an_unclear_sign_is_refused(tmp_path: Path, text: str) -> None:
    """The hint does not offer to drop it as a unit."""
    (tmp_path / "a.csv").write_text(f"shop,amount\na,1.5\nb,{text}\n")
    (_, amount) = preview(data_file(tmp_path / "a.csv"), Format(), {"amount": "float"}).columns
    assert "its sign is ambiguous" in amount.why


@pytest.mark.sampled
@pytest.mark.parametrize("negative", [*NEGATIVES, "{}- €"])
def test_init_reads_negative_amounts(tmp_path: Path, negative: str) -> None:
    """The project loads them with their sign."""
    rows = [row | {"price": round(row["price"] - 1_500, 2)} for row in bookings()]
    positive = "{} €" if "€" in negative else "{}"
    texts = [
        (negative if r["price"] < 0 else positive).format(f"{abs(r['price']):,.2f}") for r in rows
    ]
    saved = [row | {"price": text} for row, text in zip(rows, texts, strict=True)]
    draft(tmp_path / "project", write(tmp_path / "bookings.csv", saved))
    assert loaded(tmp_path / "project") == rows


def test_init_does_not_take_credit_for_a_unit(tmp_path: Path) -> None:
    """Amounts with and without CR would get the same sign."""
    rows = [
        row | {"price": f"{row['price']:.2f}{' CR' * (number % 60 > 0)}"}
        for number, row in enumerate(bookings())
    ]
    output = draft(tmp_path / "project", write(tmp_path / "bookings.csv", rows))
    assert "has an ambiguous sign, so price is read as text" in output


def test_init_names_a_total_in_parquet(tmp_path: Path) -> None:
    """The project could not load it."""
    rows = bookings()
    total = {"booking_id": "All", "price": sum(row["price"] for row in rows)}
    pq.write_table(pa.Table.from_pylist([*rows, total]), tmp_path / "bookings.parquet")
    with pytest.raises(BadInput, match=r"row 241 is a total of other rows \('All'\)"):
        draft(tmp_path / "project", tmp_path / "bookings.parquet")
