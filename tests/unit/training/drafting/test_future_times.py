"""``init`` says at once which rows ``ingest`` will reject for being in the future."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from tondo.app.errors import BadInput
from tondo.app.projects.starter.service.from_tables import create_from_tables
from tondo.features.reading.format import Format


@pytest.mark.parametrize(
    ("future", "warning"), [(200, "move them into the past"), (50, "in 50 of 200 rows"), (0, "")]
)
def test_event_times_in_the_future_are_named(tmp_path: Path, future: int, warning: str) -> None:
    """Other times, such as the end of a contract, may be in the future."""
    generator, lines = random.Random(1), ["visited_at,insured_until,age,returned"]
    for n in range(200):
        day = f"{n % 12 + 1:02}-{n % 28 + 1:02}"
        age, returned = generator.randint(20, 80), generator.choice(["yes", "no"])
        lines.append(f"{2140 if n < future else 2020}-{day},2150-{day},{age},{returned}")
    path = tmp_path / "visits.csv"
    path.write_text("\n".join(lines) + "\n")
    try:
        said = create_from_tables(
            tmp_path / "p", "p", [path], "returned", format=Format(), time="visited_at"
        )
    except BadInput as refusal:
        said = [f"{refusal.what} {refusal.hint}"]
    assert (tmp_path / "p").exists() == (future < 200)
    found = [line for line in said if "in the future" in line]
    assert len(found) == bool(warning)
    assert all("visits.visited_at" in line and warning in line for line in found)
