"""Point-in-time joins that enrich a source's rows with other entities' features."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from tondo.features.definitions.key_mappings import (
    key_expressions,
)
from tondo.features.definitions.plan import OutputFeature, ServicePlan, ViewPlan
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView, ViewRole
from tondo.features.errors import DefinitionError
from tondo.features.language.composition import aggregations_in
from tondo.features.language.derivation import with_dependencies
from tondo.features.language.expressions import Expr
from tondo.features.language.previous import previous_reach, uses_previous
from tondo.features.values.checks import check_type
from tondo.features.values.dtypes import DType
from tondo.features.values.naming import did_you_mean, short_name


def validate_joins(source: str, joins: Any, retention: int | None) -> tuple[ViewRole, ...]:
    """Validates ``joins=`` and returns its views as roles. Raises DefinitionError.

    ``retention`` is the source's retention period (µs).
    """
    context = f"source {source!r}"
    check_type(context, "joins", joins, Sequence)
    roles = []
    for join in joins:
        if not isinstance(join, FeatureView | ViewRole):
            raise DefinitionError(
                f"{context}: joins= must contain feature views, got {type(join).__name__}",
                "Use feature views, such as joins=[prices].",
            )
        roles.append(join if isinstance(join, ViewRole) else ViewRole(join, short_name(join.name)))
    names = [join.role for join in roles]
    for name in names:
        if names.count(name) > 1:
            raise DefinitionError(
                f"{context}: joins= lists view {name!r} twice",
                f"Rename one of them with {name}.as_('…').",
            )
    for join in roles:
        if key_expressions(join.key):
            raise DefinitionError(
                f"{context}: joins= cannot compute the key of {join.role!r}",
                "Use a column of the source as the key, or add the role to a service instead.",
            )
        if any(each.includes_request for each in join.view.aggregations.values()):
            raise DefinitionError(
                f"{context}: cannot join view {join.view.name!r}, which uses including_request()",
                "Move the features to join into a view without including_request().",
            )
        if join.view.source.joins:
            raise DefinitionError(
                f"{context}: cannot join view {join.view.name!r}: nested joins are not supported",
                "Join a view whose source has no joins=.",
            )
        if not _has_enough_retention(join.view, retention):
            raise DefinitionError(
                f"{context}: joined source {join.view.source.name!r} does not retain events long "
                "enough for this source's oldest rows",
                "Set this source's keep= to at most that source's keep= minus the view's longest "
                "window, including its ending=.",
            )
    return tuple(roles)


def _has_enough_retention(view: FeatureView, retention: int | None) -> bool:
    """Whether the view's source retains enough events to join rows up to ``retention`` µs old."""
    if view.source.keep is None:
        return True
    lookback = max((a.max_event_age(view.hop) or 0 for a in view.aggregations.values()), default=0)
    lookback += previous_reach(*view.aggregations.values())
    return retention is not None and retention + lookback <= view.source.keep


def joined_types(joins: Sequence[ViewRole]) -> dict[str, DType]:
    """Returns the types of the joined columns, skipping views that have no schema yet."""
    return {
        joined_column(join.role, feature): dtype
        for join in joins
        if not join.view.source.is_open
        for feature, dtype in join.view.dtypes().items()
    }


def joined_column(role: str, feature: str) -> str:
    """Returns a joined feature's column name, in the format that training sets use."""
    return f"{role}__{feature}"


def check_join_keys(source: Source, columns: Mapping[str, DType]) -> None:
    """Raises DefinitionError if a join key is missing or mistyped, or column names clash."""
    context = f"source {source.name!r}"
    for join in source.joined_views:
        for column, dtype in zip(join.key_columns, join.view.entity.types, strict=True):
            actual_type = columns.get(column)
            if actual_type != dtype:
                hint = did_you_mean(column, columns, "columns")
                raise DefinitionError(
                    f"{context}: joining view {join.view.name!r} requires column "
                    f"{column}: {dtype}, but the source has {actual_type or 'no such column'}",
                    hint if actual_type is None else "Use the type that the entity declares.",
                )
    for name in source.joined:
        if name in columns:
            raise DefinitionError(
                f"{context}: {name!r} is both a column and a joined feature",
                "Rename the joined view with as_().",
            )


def join_plan(source: Source, columns: Collection[str]) -> ServicePlan | None:
    """Returns the plan for the joined features in ``columns``, or None if there are none."""
    views, outputs = [], []
    for join in source.joined_views:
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


def with_features(view: FeatureView, features: Collection[str]) -> FeatureView:
    """Returns a copy of the view with only these features and their dependencies."""
    expressions = {name: each for name, each in view.features.items() if isinstance(each, Expr)}
    required_features = with_dependencies(features, expressions, view.evaluation_order())
    users = [n for n, each in view.features.items() if uses_previous(*aggregations_in(each))]
    if any(name in required_features for name in users):  # together, their columns break ties
        order = view.evaluation_order()
        required_features = with_dependencies([*features, *users], expressions, order)
    return replace(
        view, features={n: f for n, f in view.features.items() if n in required_features}
    )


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
        for each in (*dict.fromkeys(join.view.source for join in source.joined_views), source)
    ]
