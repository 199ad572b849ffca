"""Joined sources: rows that carry features of other entities, as of when each row became known."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any

from tondo.features.definitions.plan import OutputFeature, ServicePlan, ViewPlan
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView, ViewRole
from tondo.features.errors import DefinitionError
from tondo.features.language.derivation import needed_for
from tondo.features.values.checks import check_kind
from tondo.features.values.dtypes import DType
from tondo.features.values.naming import did_you_mean, short_name
from tondo.features.values.windows import hop_of


def checked_joins(source: str, joins: Any, keep: int | None) -> tuple[ViewRole, ...]:
    """The views under their roles. Raises DefinitionError for what cannot be joined.

    ``keep`` is how long the source keeps its rows (µs).
    """
    place = f"source {source!r}"
    check_kind(place, "joins", joins, Sequence)
    roles = []
    for one in joins:
        if not isinstance(one, FeatureView | ViewRole):
            raise DefinitionError(
                f"{place}: joins= has a {type(one).__name__}",
                "Use feature views, such as joins=[prices].",
            )
        roles.append(one if isinstance(one, ViewRole) else ViewRole(one, short_name(one.name)))
    names = [one.role for one in roles]
    for name in names:
        if names.count(name) > 1:
            raise DefinitionError(
                f"{place}: joins= has {name!r} twice", f"Give one another name: {name}.as_('…')."
            )
    for one in roles:
        if one.view.source.joins:
            raise DefinitionError(
                f"{place}: {one.view.name!r} is itself computed from joined rows",
                "Join a view whose source has no joins=.",
            )
        if not _outlasts(one.view, keep):
            raise DefinitionError(
                f"{place}: {one.view.source.name!r} removes events that older rows are joined with",
                "Give this source a keep= that is shorter by the longest window of the view.",
            )
    return tuple(roles)


def _outlasts(view: FeatureView, keep: int | None) -> bool:
    """Whether a view still has all events for rows that are kept for so long."""
    if view.source.keep is None:
        return True
    windows = [each.window for each in view.aggregations.values() if each.window is not None]
    reach = max((window + hop_of(window, view.hop) for window in windows), default=0)
    return keep is not None and keep + reach <= view.source.keep


def joined_types(joins: Sequence[ViewRole]) -> dict[str, DType]:
    """The joined columns with their types, as far as the schemas of the views are known."""
    return {
        joined_column(one.role, feature): dtype
        for one in joins
        if not one.view.source.is_open
        for feature, dtype in one.view.dtypes().items()
    }


def joined_column(role: str, feature: str) -> str:
    """The name of the column with a feature, as in training sets."""
    return f"{role}__{feature}"


def check_keys(source: Source, columns: Mapping[str, DType]) -> None:
    """Raises DefinitionError unless rows with these columns have the keys of all joined views."""
    place = f"source {source.name!r}"
    for one in source.joined_views:
        for column, dtype in zip(one.key_columns, one.view.entity.types, strict=True):
            actual = columns.get(column)
            if actual != dtype:
                hint = did_you_mean(column, columns, "columns")
                raise DefinitionError(
                    f"{place}: to join {one.view.name!r} its rows need {column}: {dtype}, but "
                    f"have {actual or 'no such column'}",
                    hint if actual is None else "Use the type that the entity declares.",
                )
    for name in source.joined:
        if name in columns:
            raise DefinitionError(
                f"{place}: {name!r} is both a column and a joined feature",
                "Give the joined view another name with as_().",
            )


def join_plan(source: Source, columns: Collection[str]) -> ServicePlan | None:
    """The plan for those columns that are joined; None if there are none."""
    views, outputs = [], []
    for one in source.joined_views:
        types = {name: joined_column(one.role, name) for name in one.view.features}
        features = tuple(name for name, column in types.items() if column in columns)
        if features:
            view = with_features(one.view, features)
            views.append(ViewPlan.of(one.role, view, one.key_columns, features))
            outputs += [
                OutputFeature(types[name], one.role, name, source.joined[types[name]])
                for name in features
            ]
    if not views:
        return None
    return ServicePlan(source.name, tuple(views), (), tuple(outputs))


def with_features(view: FeatureView, features: Collection[str]) -> FeatureView:
    """The view with only these features, and those that they are derived from."""
    needed = needed_for(features, view.derived, view.evaluation_order())
    return replace(view, features={n: f for n, f in view.features.items() if n in needed})


def sources_behind(sources: Mapping[str, tuple[Source, Sequence[str]]]) -> dict[str, Source]:
    """These sources and those behind the joined columns that are read, by table."""
    tables: dict[str, Source] = {}
    for source, columns in sources.values():
        plan = join_plan(source, columns)
        inner = () if plan is None else (view.view.source for view in plan.views)
        tables |= {one.table: one for one in (source, *inner)}
    return tables
