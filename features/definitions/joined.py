"""Point-in-time joins that enrich a source's rows with other entities' features."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence

from tondo.features.definitions.join_checks import joined_column
from tondo.features.definitions.plan import OutputFeature, ServicePlan, ViewPlan
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import joined_views, with_features


def join_plan(source: Source, columns: Collection[str]) -> ServicePlan | None:
    """Returns the plan for the joined features in ``columns``, or None if there are none."""
    views, outputs = [], []
    for join in joined_views(source):
        column_names = {name: joined_column(join.role, name) for name in join.view.features}
        features = tuple(name for name, column in column_names.items() if column in columns)
        if features:
            view = with_features(join.view, features)
            views.append(ViewPlan.from_view(join.role, view, join.key_columns, features))
            outputs += [
                OutputFeature(
                    column_names[name], join.role, name, source.joined[column_names[name]]
                )
                for name in features
            ]
    if not views:
        return None
    return ServicePlan(source.name, tuple(views), (), tuple(outputs))


def sources_by_table(sources: Mapping[str, tuple[Source, Sequence[str]]]) -> dict[str, Source]:
    """Returns the given sources plus the sources they join with, keyed by table name."""
    tables: dict[str, Source] = {}
    for source, columns in sources.values():
        plan = join_plan(source, columns)
        joined_sources = () if plan is None else (view.view.source for view in plan.views)
        tables |= {each.table: each for each in (source, *joined_sources)}
    return tables


def with_joined_sources(sources: Iterable[Source]) -> list[Source]:
    """Returns each source after the distinct sources of the views that it joins."""
    return [
        each
        for source in sources
        for each in (*dict.fromkeys(join.view.source for join in joined_views(source)), source)
    ]
