"""Remembers what was materialized, so that the platform notices when a copy needs repair."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from dataclasses import asdict, dataclass, replace

import orjson

from tondo.app.installation.home import Home
from tondo.app.installation.jobs.files import write_json_atomically
from tondo.features.definitions.fingerprint import derivation_digest
from tondo.features.definitions.views import FeatureView
from tondo.features.online.view_ids import view_id


@dataclass(frozen=True, slots=True)
class OnlineRecord:
    """The latest materialization of a view.

    Attributes:
        until: The cutoff that the user chose (UTC µs), which a repair must respect.
        derivation: The digest of a derived source, whose views have no id until it is derived.
        was_skipped: Whether other definitions of the view have since been loaded without this one.
    """

    number: int
    until: int | None = None
    derivation: str = ""
    was_skipped: bool = False


def read_online_records(home: Home, name: str = "*") -> dict[str, OnlineRecord]:
    """Returns the records of all definitions of a view, or of all views, by online id."""
    records = {}
    for path in home.online_records.glob(f"{name}@*.json"):
        with suppress(FileNotFoundError, ValueError):
            records[path.stem] = OnlineRecord(**orjson.loads(path.read_bytes()))
    return records


def record_version(
    home: Home, view: FeatureView, number: int, until: int | None, *, overwrite: bool = True
) -> None:
    """Records that a view is online."""
    derivation = derivation_digest(view.source) if view.source.derived else ""
    if overwrite or view_id(view) not in read_online_records(home, view.name):
        _write(home, view_id(view), OnlineRecord(number, until, derivation))


def record_skipped(home: Home, name: str, loaded: Collection[str]) -> None:
    """Records that the other definitions of a view have fallen behind."""
    for online_id, record in read_online_records(home, name).items():
        if online_id not in loaded and not record.was_skipped:
            _write(home, online_id, replace(record, was_skipped=True))


def _write(home: Home, online_id: str, record: OnlineRecord) -> None:
    home.online_records.mkdir(parents=True, exist_ok=True)
    write_json_atomically(home.online_records / f"{online_id}.json", asdict(record))
