"""A platform with a model version and rows to predict."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest

from tests.support.training.learnable_flights import START, flights_library
from tests.support.training.made_packages import FAMILY, store
from tests.unit.conftest import times
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.models.batch.service.batch import Batch
from tondo.app.models.batch.service.predicting import (
    output_project,
    readable_table,
    write_file,
    write_table,
)
from tondo.app.operations.declaring import local_identity
from tondo.features.durations import HOUR, MINUTE
from tondo.features.offline.lake import source_table_spec
from tondo.features.testing import ManualClock
from tondo.features.values.naming import names_lake_table
from tondo.training.gallery import ModelVersion
from tondo.training.package.answer import Answer

NOON = START + 12 * HOUR
LANDINGS = pa.table(
    {
        "carrier": ["UA", "UA", "AA", "UA"],
        "arr_delay": [3.0, 40.0, -5.0, 8.0],
        "landed_at": times([NOON - i * 50 * MINUTE for i in range(4)]),
    }
)
ROWS = [
    {"carrier": carrier, "distance": 100.0 * i, "hour": 12 + i, "dest": dest}
    for i, (carrier, dest) in enumerate(
        [("UA", "BOS"), ("AA", "MIA"), ("nobody", "XYZ"), ("UA", "ORD"), ("AA", "BOS")]
    )
]
Q = NOON + 30 * MINUTE


@pytest.fixture
def platform(tondo_home: Path) -> Platform:
    """An installation with landings in its lake, half an hour after the last."""
    made = Platform(load_settings(None), ManualClock(Q))
    landings = flights_library().source("landings")
    lake = made.lake()
    lake.create(source_table_spec(landings))
    lake.append("lake.landings", LANDINGS)
    return made


CLASSES = Answer("classes", ("early", "late", "on time"))


@pytest.fixture(
    params=["carrier_delay__mean_3h", "leg__dest", CLASSES], ids=["", "text", "classes"]
)
def version(platform: Platform, tmp_path: Path, request: Any) -> ModelVersion:
    """A model that reads the mean delay of a carrier or a text, as Gallery knows it."""
    read = {"answer": CLASSES} if request.param is CLASSES else {"column": request.param}
    root, digest = store(tmp_path / "made", "late", **{"column": "carrier_delay__mean_3h", **read})
    place = platform.artifacts().put(root / "sha256" / digest[:2] / digest)
    return ModelVersion(FAMILY, place, "late", version=3)


def spine(q: int = Q) -> pa.Table:
    """The rows with their time."""
    return pa.Table.from_pylist(ROWS).append_column("event_time", times([q] * len(ROWS)))


def predict(
    platform, version, rows, out, run="run-1", project="", advance=lambda *_: None, **options
):
    """Scores a file or a table into a file or a table."""
    project = output_project(platform, project, version.family)
    if names_lake_table(str(rows)):
        rows = readable_table(platform, local_identity(), project, rows)
    batch = Batch(version, rows if names_lake_table(str(rows)) else Path(rows), run, **options)
    if names_lake_table(str(out)):
        return write_table(platform, batch, out, project, advance)
    return write_file(platform, batch, Path(out), advance)
