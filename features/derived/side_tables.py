"""Keeps the rows of an earlier definition beside a derived table, and finds them again.

The declared table always follows the applied definition. Fingerprints ignore where rows are kept.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from tondo.features.definitions.derivations import map_inputs, with_columns
from tondo.features.definitions.fingerprint import derivation_digest
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import DEAD_LETTERS_SUFFIX, Source
from tondo.features.definitions.views import FeatureView, joined_views
from tondo.features.lineage.columns import columns_read
from tondo.features.offline.lake import MARK_PREFIX, Lake, source_table_spec
from tondo.features.offline.tables.derived_state import DERIVED_KEY, read_state
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.values.naming import declared_table, side_table

if TYPE_CHECKING:
    from tondo.features.offline.iceberg import IcebergLake
    from tondo.features.offline.tables.maintenance import MaintainedLake


def in_side_table(source: Source) -> Source:
    """Returns a derived source with the table that it has once its definition is replaced."""
    return replace(source, table=side_table(source.table, derivation_digest(source)))


def locate_source(lake: Lake, source: Source, columns: Collection[str]) -> Source:
    """Returns the source with the table that has these columns as it defines them, if any has."""
    if source.joins:
        views = locate_views(lake, [join.view for join in joined_views(source)])
        joins = zip(joined_views(source), views, strict=True)
        source = replace(source, joins=[replace(join, view=view) for join, view in joins])
    if source.derived is None:
        return source
    if read_state(lake, (moved := in_side_table(source)).table):
        return moved
    state = read_state(lake, source.table)
    return source if state is None or state.has_rows_of(source) else with_columns(source, columns)


def locate_inputs(lake: Lake, source: Source) -> Source:
    """Applies ``locate_source`` to the inputs of a derived source."""
    columns = defaultdict[str, list[str]](list)
    for alias, names in columns_read(source).items():
        columns[source.inputs[alias].name] += names
    return map_inputs(source, lambda each: locate_source(lake, each, columns[each.name]))


def locate_views(lake: Lake, views: Sequence[FeatureView]) -> list[FeatureView]:
    """Applies ``locate_source`` to views that are read together."""
    columns = defaultdict[Source, list[str]](list)
    for view in views:
        columns[view.source] += view.columns_read()
    sources = {source: locate_source(lake, source, names) for source, names in columns.items()}
    return [
        view if sources[view.source] == view.source else replace(view, source=sources[view.source])
        for view in views
    ]


def locate_plan(lake: Lake, plan: ServicePlan) -> ServicePlan:
    """Returns a model's plan with the tables that now have the rows that it was trained on."""
    views = locate_views(lake, [each.view for each in plan.views])
    pairs = zip(plan.views, views, strict=True)
    return replace(plan, views=tuple(replace(each, view=view) for each, view in pairs))


def set_aside(lake: IcebergLake, source: Source) -> None:
    """Starts a side table with the rows of the declared one, if those are still the source's."""
    table = declared_table(source.table)
    if table == source.table or read_state(lake, table) is None:
        return
    with lake.rewriting(table), lake.rewriting(source.table):
        info, state = lake.describe(table), read_state(lake, table)
        if (
            state
            and state.digest == derivation_digest(source)
            and not read_state(lake, source.table)
        ):
            lake.create(source_table_spec(source.with_schema(state.columns)))
            marks = {key: text for key, text in info.summary.items() if key.startswith(MARK_PREFIX)}
            rows = LakeEvents(lake, table).pieces(info.snapshot or 0, list(state.columns))
            lake.append(source.table, rows, summary=marks)


def empty_derived_table(lake: MaintainedLake, table: str) -> None:
    """Removes a table's state, then its rows, so that readers fail instead of finding nothing."""
    lake.append(table, lake.describe(table).schema.empty_table(), summary={DERIVED_KEY: ""})
    for name in {table, table + DEAD_LETTERS_SUFFIX}.intersection(lake.tables()):
        lake.replace(name, [], [])
