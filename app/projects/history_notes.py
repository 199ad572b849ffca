"""Adds to a plan what the stored rows mean for new and changed views."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from tondo.app.control.plan import CREATE, MEANING
from tondo.app.control.resources import Resource
from tondo.app.platform.compose import Platform
from tondo.features.definitions import FeatureView

Data = dict[str, Any]


def with_history_notes(platform: Platform, resources: Sequence[Resource], planned: Data) -> Data:
    """The plan with consequences for views that read empty columns or contradictory facts."""
    views = {each.name: each for each in resources if each.kind == "FeatureView"}
    changes: list[Data] = []
    tables: set[str] | None = None
    for change in planned["changes"]:
        notes: list[str] = []
        if change["kind"] == "FeatureView" and change["action"] in (CREATE, MEANING):
            view = views[change["name"]].definition
            tables = set(platform.tables()) if tables is None else tables
            if isinstance(view, FeatureView) and view.source.table in tables:
                notes += _notes(platform, view)
        changes.append({**change, "consequences": [*change["consequences"], *notes]})
    return {**planned, "changes": changes}


def _notes(platform: Platform, view: FeatureView) -> Iterator[str]:
    # These load Parquet, which a plan without tables does not need.
    from tondo.features.offline.column_history import missing_history
    from tondo.features.offline.lake import with_table_schema
    from tondo.features.offline.load_review import added_rows, review_facts

    lake, table = platform.lake(), view.source.table
    yield from missing_history(view, lake)
    if view.source.has_facts and (snapshot := lake.describe(table).snapshot):
        stored = with_table_schema(replace(view.source, schema=None), lake)
        yield from review_facts(added_rows(lake, table, None, snapshot), stored, [view])
