"""History that comes again: a range of event time replaced as a whole, or not at all."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tondo.features import Entity, FeatureView, Source, col, count, days, last
from tondo.features.durations import DAY
from tondo.features.errors import BadInput, DefinitionError
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.ingest import ingest, replace_range
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.tables.maintenance import MaintainedLake
from tondo.features.testing import ManualClock

FIRST = datetime(2025, 1, 1, tzinfo=UTC)
START = int(FIRST.timestamp()) * 1_000_000
COLUMNS: dict[str, Any] = {"tap": str, "litres": int, "at": datetime}
TAPS = Source("taps", table="lake.taps", event_time="at", schema=COLUMNS, bucket_by="tap")
CLOCK = ManualClock(START + 100 * DAY)


@pytest.fixture(params=["memory", "iceberg"])
def lake(request: pytest.FixtureRequest, tmp_path: Path) -> MaintainedLake:
    """Each lake in turn, empty."""
    return MemoryLake() if request.param == "memory" else IcebergLake(tmp_path / "lake")


def month(folder: Path, name: str, litres: int, of: range) -> Path:
    """A file with a row for each of some days."""
    rows = [{"tap": f"t{d % 3}", "litres": litres, "at": FIRST + timedelta(days=d)} for d in of]
    pq.write_table(pa.Table.from_pylist(rows), folder / name)
    return folder / name


def litres(lake: MaintainedLake) -> list[int]:
    """What the table says of each day, in the order of the days."""
    return lake.scan(TAPS.table).sort_by("at")["litres"].to_pylist()


def test_a_day_is_corrected_and_history_is_added(lake: MaintainedLake, tmp_path: Path) -> None:
    """Once or twice, before or after: each day has the rows that came last for it."""
    ingest(lake, TAPS, [month(tmp_path, "may.parquet", 1, range(10, 20))], clock=CLOCK)
    day, right = (
        (START + 12 * DAY, START + 13 * DAY),
        month(tmp_path, "day.parquet", 7, range(12, 13)),
    )
    for _ in range(2):
        done = replace_range(lake, TAPS, [right], day, clock=CLOCK)
        assert (done.rows, done.replaced) == (1, 1)
        assert litres(lake) == [1, 1, 7, *[1] * 7]
    older = month(tmp_path, "older.parquet", 3, range(10))
    done = replace_range(lake, TAPS, [older], (START, START + 10 * DAY), clock=CLOCK)
    assert (done.rows, done.replaced) == (10, 0)
    assert litres(lake) == [*[3] * 10, 1, 1, 7, *[1] * 7]
    assert ingest(lake, TAPS, [right, older], clock=CLOCK).nothing_to_do


def test_a_row_outside_the_range_changes_nothing(lake: MaintainedLake, tmp_path: Path) -> None:
    """It would be beside the rows that it should replace."""
    ingest(lake, TAPS, [month(tmp_path, "may.parquet", 1, range(4))], clock=CLOCK)
    wrong = month(tmp_path, "wrong.parquet", 2, range(2, 4))
    with pytest.raises(BadInput, match="outside the range"):
        replace_range(lake, TAPS, [wrong], (START + 2 * DAY, START + 3 * DAY), clock=CLOCK)
    assert litres(lake) == [1] * 4
    assert not ingest(lake, TAPS, [wrong], clock=CLOCK).nothing_to_do


def test_features_need_no_rows_that_have_gone() -> None:
    """A source that keeps rows for a time has no features that look further back."""
    kept = Source("taps", table="lake.taps", event_time="at", schema=COLUMNS, keep=days(30))
    tap = Entity("tap", key="tap")
    FeatureView("good", entity=tap, source=kept, features={"n": count().over(days(28))})
    for name, feature in {"n": count().over(days(30)), "l": last(col("litres"))}.items():
        with pytest.raises(DefinitionError, match=f"bad:{name} requires more history"):
            FeatureView("bad", entity=tap, source=kept, features={name: feature})
