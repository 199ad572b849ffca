"""One project's retention never deletes rows that another project keeps."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.app.erasure_teams import apply, source
from tondo.app.catalog.resources import make
from tondo.app.data.features.service.row_retention import RetentionLimit, RowRetention
from tondo.app.installation.compose import open_platform
from tondo.features.definitions.library import Library
from tondo.features.durations import DAY


@pytest.mark.parametrize("is_applied", [True, False])
@pytest.mark.parametrize(
    ("table", "time", "expected"),
    [
        ("lake.own", "at", RetentionLimit("at", DAY)),
        ("lake.forever", "at", RetentionLimit()),
        ("lake.week", "at", RetentionLimit("at", 7 * DAY)),
        ("lake.week", "known", RetentionLimit()),
        ("lake.week_dead_letters", "at", RetentionLimit()),
        ("lake.predictions_m", "at", RetentionLimit()),
        ("lake.predictions_m_v0123abcd", "at", RetentionLimit()),
    ],
)
def test_a_short_keep_on_a_table_of_another_project(
    tondo_home: Path, table: str, time: str, expected: RetentionLimit, is_applied: bool
) -> None:
    """Also if maintenance is run with only the definitions of one project."""
    platform, model = open_platform(None), make("ModelFamily", "m", {"service": "s"})
    apply(platform, "ann", source("forever"), source("week", keep=7 * DAY), model)
    short = source("short", table=table, event_time=time, keep=DAY)
    apply(platform, "bob", *[short] * is_applied)
    for library in (Library.from_definitions([short]), *[platform.library()] * is_applied):
        assert RowRetention(platform, library).for_table(table) == expected
