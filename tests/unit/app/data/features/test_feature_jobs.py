"""Files into the lake, by the settings of the installation."""

from __future__ import annotations

from pathlib import Path

from tondo.app.data.features.service.ingest import ingest_source
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.features import Library, Source
from tondo.features.durations import DAY, HOUR
from tondo.features.testing import ManualClock

NOON = 1_383_307_200_000_000
SOURCE = Source("taps", table="lake.taps", event_time="at", schema={"at": "time"})


def test_the_setting_says_how_far_ahead_a_row_may_be(tmp_path: Path) -> None:
    """In a plain ingest and in a replacement, as in a stream."""
    settings = load_settings(environ={"TONDO_LAKE_FUTURE_TOLERANCE_S": "3600"})
    platform = Platform(settings.model_copy(update={"home": tmp_path / "h"}), ManualClock(NOON))
    path = tmp_path / "a.csv"
    path.write_text("at\n2013-11-01T12:30:00Z\n2013-11-01T14:00:00Z\n")
    library = Library()
    library.add(SOURCE)
    done = ingest_source(platform, library, "taps", [path], advance=lambda *step: None)
    assert (done["rows"], done["refused"]) == (1, 1)
    span = (NOON - 12 * HOUR, NOON - 12 * HOUR + DAY)
    done = ingest_source(platform, library, "taps", [path], span=span, advance=lambda *step: None)
    assert (done["rows"], done["refused"], done["replaced"]) == (1, 1, 1)
