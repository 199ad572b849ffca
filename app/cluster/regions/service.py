"""Shows and changes the primary region."""

from __future__ import annotations

import threading
from collections.abc import Collection

from tondo.app.cluster.regions.results import RegionStatus
from tondo.app.errors import Conflict, SettingsError, Unavailable, Usage
from tondo.app.installation.settings import Settings
from tondo.app.installation.stores.installation import Installation
from tondo.features.durations import SECOND
from tondo.features.online.backends import OnlineSettings, cassandra_database
from tondo.features.online.fence import (
    TAKEOVER_DELAY,
    PrimaryRecord,
    Records,
    newest_record,
    refusal,
)
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.naming import did_you_mean


def region_status(platform: Installation) -> RegionStatus:
    """Asks every data center which region is the primary."""
    database = cassandra_database(_fenced_store(platform.settings))
    records, centers = database.primary_records(), database.data_centres
    record = newest_record(records)
    error = refusal(records, centers.home, centers.all, platform.clock.now())
    return {
        "region": centers.home,
        "primary": record.data_center if record else None,
        "term": record.term if record else 0,
        "lost": list(record.lost) if record else [],
        "responding": sorted(records),
        "problem": error.what if error else "",
        "hint": error.hint if error else "",
    }


def promote(
    platform: Installation, lost: Collection[str], advance: ProgressCallback, *, force: bool = False
) -> RegionStatus:
    """Makes this region the primary, and returns once the former one can no longer write."""
    database = cassandra_database(_fenced_store(platform.settings))
    records, centers = database.primary_records(), database.data_centres
    record = next_record(records, centers.home, centers.all, lost, platform.clock.now(), force)
    database.write_primary_record(
        record, first="" if force else must_be_told(records, centers.home)
    )
    total_s = TAKEOVER_DELAY // SECOND
    while (remaining := record.since - platform.clock.now()) > 0:
        advance("waiting for the former primary's lease", total_s - remaining // SECOND, total_s)
        threading.Event().wait(min(remaining / SECOND, 1))
    return region_status(platform)


def next_record(
    records: Records,
    home: str,
    names: tuple[str, ...],
    lost: Collection[str],
    now: int,
    force: bool = False,
) -> PrimaryRecord:
    """Returns the record that promotes ``home``. Raises if that could leave two primaries."""
    others = [name for name in names if name != home]
    for name in lost:
        if name not in others:
            raise Usage(f"{name!r} is not another region", did_you_mean(name, others, "regions"))
    if home not in records:
        raise Unavailable(
            f"Cassandra in {home} does not respond",
            "Run `nodetool status` to check that enough replicas are up.",
        )
    if silent := [name for name in others if name not in records and name not in lost]:
        options = "".join(f" --lost {name}" for name in (*lost, *silent))
        raise Unavailable(
            f"Cassandra in {', '.join(silent)} does not respond",
            f"To continue without it, run: tondo region promote{options}",
        )
    old = newest_record(records)
    if old is None or old.data_center == home:
        return PrimaryRecord(old.term + 1 if old else 1, home, old.since if old else 0, (*lost,))
    if must_be_told(records, home) not in ("", *records) and not force:
        raise Conflict(
            f"{old.data_center} has declared {home} lost, so it would not notice this and stop",
            f"Make sure that the platform in {old.data_center} is off, and then add --force.",
        )
    return PrimaryRecord(old.term + 1, home, now + TAKEOVER_DELAY, (*lost,))


def must_be_told(records: Records, home: str) -> str:
    """Returns the primary if it has declared ``home`` lost, and so does not read its record."""
    record = newest_record(records)
    return record.data_center if record is not None and home in record.lost else ""


def _fenced_store(settings: Settings) -> OnlineSettings:
    if not settings.online.is_fenced:
        raise SettingsError(
            "this installation has no regions",
            "Set online.cassandra_other_data_centres in every region, and do not turn off fencing.",
        )
    return settings.online
