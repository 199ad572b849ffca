"""Bookings as saved files, drafted into a project and loaded back."""

from __future__ import annotations

import csv
import random
import runpy
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import tondo.features as f
from tondo.app.projects.starter.service.from_tables import create_from_tables
from tondo.features.reading.files import list_data_files
from tondo.features.reading.format import Format
from tondo.features.reading.table import TypedRows

Row = dict[str, Any]
START = datetime(2025, 1, 3, tzinfo=UTC)


def bookings(count: int = 240) -> list[Row]:
    """Bookings of three months, of which the expensive ones are cancelled more often."""
    generator = random.Random(4)
    rows = []
    for number in range(count):
        price = round(generator.uniform(20, 3_000), 2)
        rows.append({
            "booking_id": f"b{number}",
            "hotel": generator.choice(["Seaside", "Málaga Centro", "Airport"]),
            "booked_at": START + timedelta(minutes=497 * number),
            "price": price,
            "discount": generator.randrange(400) / 1_000,
            "nights": generator.randint(1, 9),
            "cancelled": "yes" if generator.random() < price / 4_000 else "no",
        })  # fmt: skip
    return rows


def local(value: Any) -> Any:
    """A time without its zone; other values as they are."""
    return value.replace(tzinfo=None) if isinstance(value, datetime) else value


def write(path: Path, rows: Sequence[Row], end: str = "") -> Path:
    """A CSV file with the rows, followed by ``end``."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("w", newline="", encoding="utf-8") as file:
        lines = [list(rows[0]), *([local(value) for value in row.values()] for row in rows)]
        csv.writer(file).writerows(lines)
        file.write(end)
    return path


def draft(
    folder: Path, *data: Path, predict: str = "cancelled", time: str = "", **options: str
) -> str:
    """Writes a project; returns what was said."""
    return "\n".join(
        create_from_tables(folder, "trips", data, predict, format=Format(**options), time=time)
    )


def loaded(project: Path) -> list[Row]:
    """The rows that the project's source reads from the project's data."""
    definitions = runpy.run_path(str(project / "definitions.py")).values()
    (source,) = (each for each in definitions if isinstance(each, f.Source))
    files = list_data_files((project / "data").iterdir())
    opened = [TypedRows.from_file(file, source.given_columns, source.format) for file in files]
    return [row for rows in opened for table in rows.tables() for row in table.to_pylist()]
