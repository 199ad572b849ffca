"""Tells schedules with ``new_data`` when a view or a derived table has something to process.

This runs in the control loop, so it reads only the lake's metadata, and never an external table.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from dataclasses import dataclass

from tondo.app.catalog.definitions import service_view_names
from tondo.app.catalog.derivations import derived_sources
from tondo.app.catalog.store import Catalog
from tondo.app.data.service.derived_state import behind_reason
from tondo.app.installation.compose import Platform
from tondo.features import FeatureService
from tondo.features.definitions.derivations import upstream_sources
from tondo.features.definitions.fingerprint import derivation_digest
from tondo.features.definitions.joined import with_joined_sources
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.derived.state import read_state
from tondo.features.durations import HOUR
from tondo.features.offline.freshness import last_row_change
from tondo.features.offline.lake import Lake


@dataclass(frozen=True, slots=True)
class Backlogs:
    """Returns digests that change with the rows and definitions to process, or "" for none."""

    platform: Platform
    catalog: Catalog

    def for_source(self, name: str) -> str:
        """Identifies what a derived table lacks. It waits until all its inputs have been loaded."""
        stored, lake = self.catalog.get("Source", name), self.platform.lake()
        source, now = stored.resource.definition, self.platform.clock.now()
        assert isinstance(source, Source)
        if not behind_reason(lake, source, now, check_external=False):
            return ""
        # The state covers withheld rows that became due, and inputs that were derived by hand.
        states = [read_state(lake, each.table) for each in derived_sources([source])]
        loaded_inputs = (each for each in upstream_sources(source) if each.derived is None)
        return _digest(lake, loaded_inputs, stored.generation, [s and s.run_id for s in states])

    def for_view(self, name: str) -> str:
        """Identifies a view's rows. It waits until its tables have been loaded or derived."""
        stored, lake = self.catalog.get("FeatureView", name), self.platform.lake()
        view = stored.resource.definition
        assert isinstance(view, FeatureView)
        sources = with_joined_sources([view.source])
        for source in (each for each in sources if each.derived is not None):
            state = read_state(lake, source.table)
            if state is None or state.digest != derivation_digest(source):
                return ""
        return _digest(lake, sources, stored.generation, *self._renewal(view))

    def _renewal(self, view: FeatureView) -> list[int]:
        """Changes before a view would turn stale, so that one whose source is quiet never does."""
        services = (each.definition for each in self.catalog.resources("FeatureService"))
        limits = [
            each.max_staleness
            for each in services
            if isinstance(each, FeatureService)
            and each.max_staleness
            and view.name in service_view_names(each)
        ]
        limits += [max(each.lookback, HOUR) for each in view.aggregations.values() if each.lookback]
        if not limits or view.source.stream is not None:
            return []
        return [2 * self.platform.clock.now() // int(min(limits))]


def _digest(lake: Lake, sources: Iterable[Source], *parts: object) -> str:
    commits = [last_row_change(lake, source.table) for source in sources if source.at is None]
    if not all(commits):
        return ""
    versions = [(commit.id, commit.rows) for commit in commits if commit]
    return hashlib.sha256(repr((versions, parts)).encode()).hexdigest()[:12]
