"""Tells schedules with ``new_data`` when a view or a derived table has something to process.

This runs in the control loop, so it reads only the lake's metadata. External tables are checked in
the background.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection
from dataclasses import dataclass

from tondo.app.catalog.applied_library import AppliedLibrary
from tondo.app.catalog.definitions import services_reading
from tondo.app.catalog.derivations import derived_sources
from tondo.app.catalog.store import Catalog
from tondo.app.data.features import behind_reason
from tondo.app.installation.compose import Platform
from tondo.app.models.automation.service.external_changes import ExternalChanges
from tondo.features.definitions.derivations import upstream_sources
from tondo.features.definitions.fingerprint import derivation_digest
from tondo.features.definitions.joined import with_joined_sources
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.durations import HOUR
from tondo.features.offline.freshness import last_row_change
from tondo.features.offline.lake import Lake
from tondo.features.offline.tables.derived_state import read_state


@dataclass(frozen=True, slots=True)
class Backlogs:
    """Returns digests that change with the rows and definitions to process, or "" for none."""

    platform: Platform
    catalog: Catalog
    external: ExternalChanges

    def for_source(self, name: str) -> str:
        """Identifies what a derived table lacks. It waits until all its inputs have been loaded."""
        stored, lake = self.catalog.get("Source", name), self.platform.lake()
        source, now = stored.resource.definition, self.platform.clock.now()
        assert isinstance(source, Source)
        states = {each: read_state(lake, each.table) for each in derived_sources([source])}
        lacks_external_rows = any(
            (self.external.changed_at(input) or 0) > state.at
            for each, state in states.items()
            for input in each.inputs.values()
            if state is not None and input.at is not None
        )
        if not (lacks_external_rows or behind_reason(lake, source, now, check_external=False)):
            return ""
        # The state covers withheld rows that became due, and inputs that were derived by hand.
        runs = [state and state.run_id for state in states.values()]
        inputs = [each for each in upstream_sources(source) if each.derived is None]
        streamed = (last_row_change(lake, each.table) for each in inputs if each.is_hybrid)
        return self._digest(lake, inputs, stored.generation, runs, *(c.id for c in streamed if c))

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
        # The view's own stream is online at once, but the streams that it joins are not.
        joined = (each for each in sources if each.is_hybrid and each.name != view.source.name)
        streamed = (c.id for each in joined if (c := last_row_change(lake, each.table)))
        return self._digest(lake, sources, stored.generation, *self._renewal(view), *streamed)

    def _renewal(self, view: FeatureView) -> list[int]:
        """Changes before a view would turn stale, so that one whose source is quiet never does."""
        services = services_reading(AppliedLibrary(self.catalog, lambda _: {}), view.name)
        limits = [each.max_staleness for each in services if each.max_staleness]
        limits += [max(each.lookback, HOUR) for each in view.aggregations.values() if each.lookback]
        if not limits or view.source.stream is not None:
            return []
        return [2 * self.platform.clock.now() // int(min(limits))]

    def _digest(self, lake: Lake, sources: Collection[Source], *parts: object) -> str:
        commits = [last_row_change(lake, source.table) for source in sources if source.at is None]
        times = [self.external.changed_at(source) for source in sources if source.at is not None]
        if not all(commits) or None in times:
            return ""
        versions = [(commit.id, commit.rows) for commit in commits if commit]
        return hashlib.sha256(repr((versions, parts, *times)).encode()).hexdigest()[:12]
