"""The file from which replicas and commands learn how current each online view is."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any

import orjson

from tondo.app.installation.home import Home
from tondo.app.installation.pending_erasures import file_signature
from tondo.features.online.freshness import Freshness, ViewFreshness
from tondo.features.online.reads.staleness import LatestFreshness
from tondo.features.system.file_locks import file_lock
from tondo.features.system.files import atomic_write


def parse_freshness(data: Mapping[str, Any]) -> dict[str, ViewFreshness]:
    """Builds the views' records from their JSON data."""
    return {view: ViewFreshness(**fields) for view, fields in data.items()}


def read_freshness(home: Home) -> dict[str, ViewFreshness]:
    """Returns the records by view id. A lost or damaged file is measured again."""
    with suppress(FileNotFoundError, ValueError, TypeError):
        return parse_freshness(orjson.loads(home.freshness.read_bytes()))
    return {}


@contextmanager
def edit_freshness(home: Home) -> Iterator[dict[str, ViewFreshness]]:
    """Yields the records under a lock, and writes them back if they were changed."""
    home.run.mkdir(exist_ok=True)
    with file_lock(home.freshness.with_suffix(".lock")):
        old_views = read_freshness(home)
        yield (views := dict(old_views))
        if views != old_views:
            with atomic_write(home.freshness) as path:
                path.write_bytes(orjson.dumps(views))


class FreshnessFollower:
    """Passes changes of the file on to a replica's readers."""

    def __init__(self, home: Home) -> None:
        self._home, self._signature = home, file_signature(home.freshness)
        self.latest = LatestFreshness(Freshness(read_freshness(home)))

    def refresh(self) -> None:
        """Reads the file if it has changed."""
        if (signature := file_signature(self._home.freshness)) != self._signature:
            self.latest.value, self._signature = Freshness(read_freshness(self._home)), signature
