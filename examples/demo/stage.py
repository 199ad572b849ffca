"""The context, names and dates shared by the demo steps."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

from tondo.app.catalog.specs import CHAMPION
from tondo.app.errors import Unavailable
from tondo.app.installation.cluster import Cluster
from tondo.app.installation.compose import Platform
from tondo.examples.flights import prepare
from tondo.features.system.progress import ProgressCallback
from tondo.training.gallery import aliases_of

PROJECT_DIR = Path(prepare.__file__).resolve().parent
FAMILY = DEPLOYMENT = MONITOR = "flights.arrival_delay"
SERVICE = "arrival_delay"
STREAMS = ("departures", "landings", "weather")
SOURCES = (*STREAMS, "flights")
_NEW_YORK = ZoneInfo("America/New_York")
_EPOCH = datetime.fromisoformat("1970-01-01T00:00:00+00:00")


@dataclass(frozen=True, slots=True)
class ReplayPeriod:
    """A replay interval [start, end), in UTC µs."""

    start: int
    end: int


@dataclass(frozen=True, slots=True)
class DemoContext:
    """The installation, the number of days to replay, and the progress callback."""

    platform: Platform
    days: int
    advance: ProgressCallback

    @property
    def sources(self) -> Path:
        """The folder of the example's Parquet files."""
        return self.platform.home.root / "sources"

    def cluster(self) -> Cluster:
        """Returns the running cluster. Raises Unavailable if it is down."""
        cluster = self.platform.cluster()
        if cluster is None:
            raise Unavailable("the platform went down during the demo", "Run tondo status.")
        return cluster

    def champion(self) -> int | None:
        """Returns the champion's version number, or None if no champion is set."""
        with self.platform.gallery() as gallery:
            return aliases_of(gallery.history(FAMILY)).get(CHAMPION)


def to_micros(timestamp: datetime) -> int:
    """Converts a timezone-aware datetime to UTC microseconds."""
    return (timestamp - _EPOCH) // timedelta(microseconds=1)


def to_new_york_time(timestamp: int) -> datetime:
    """Converts UTC microseconds to a datetime in the New York time zone."""
    return (_EPOCH + timedelta(microseconds=timestamp)).astimezone(_NEW_YORK)


def format_local_time(timestamp: int) -> str:
    """Formats UTC microseconds as New York local time."""
    return f"{to_new_york_time(timestamp):%-d %B %Y %H:%M}"


NOVEMBER, DECEMBER, NEW_YEAR = (
    to_micros(datetime(year, month, 1, tzinfo=_NEW_YORK))
    for year, month in ((2013, 11), (2013, 12), (2014, 1))
)
