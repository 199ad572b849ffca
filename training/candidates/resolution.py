"""Checks a model's candidates against its feature service. Reads no data."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from tondo.features.definitions.comparison import plan_covers
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.resolution import convert_output_units
from tondo.features.errors import DefinitionError
from tondo.features.language.expressions import Col, Expr, QueryTime, walk
from tondo.features.language.types import infer_dtype
from tondo.features.values.frozen import FrozenMap
from tondo.features.values.naming import did_you_mean
from tondo.training.definition.candidates import Candidates, Nearest
from tondo.training.package import Package, load_package
from tondo.training.package.candidates.plan import CandidatePlan, NearestPlan
from tondo.training.package.columns import output_types, resolve_refs
from tondo.training.package.plan_pruning import narrow_plan
from tondo.training.package.towers import TOWER_NAMES


def resolve_candidates(candidates: Candidates, service: ServicePlan) -> CandidatePlan:
    """Returns the plan, to which ``with_towers`` must add any towers. Raises DefinitionError."""
    if (item := candidates.item) not in service.key_columns:
        raise DefinitionError(
            f"Candidates: {item!r} is not a key of service {service.name!r}",
            did_you_mean(item, service.key_columns, "keys"),
        )
    list_type = f"list<{service.key_columns[item]}>"
    plan = CandidatePlan(
        plan=service,
        item=item,
        exists=_existence(service, candidates.catalog, item),
        lists=tuple(_column(service, name, list_type) for name in candidates.lists),
        nearest=_nearest(service, candidates.nearest) if candidates.nearest else None,
        where=None if candidates.where is None else _condition(service, candidates.where),
        exclude=tuple(_column(service, name, list_type) for name in candidates.exclude),
    )
    _check_sides(plan)
    return plan


def with_towers(plan: CandidatePlan, name: str, towers: Package) -> CandidatePlan:
    """Pins the plan to the two-tower version with this name. Raises DefinitionError."""
    assert plan.nearest is not None
    if {*towers.parts} != {*TOWER_NAMES}:
        raise DefinitionError(
            f"Nearest: {name} is not a two-tower model",
            'Name a version with framework="torch" and parameters={"items": [...]}.',
        )
    query, items = (
        _tower_inputs(plan.plan, name, load_package(towers.path / side, f"{towers.digest}/{side}"))
        for side in TOWER_NAMES
    )
    nearest = replace(plan.nearest, query=query, items=items, model=name, digest=towers.digest)
    _check_sides(plan := replace(plan, nearest=nearest))
    return plan


def ranker_plan(
    candidates: Candidates, service: ServicePlan, columns: Iterable[Expr] = ()
) -> ServicePlan:
    """Leaves out the lists of items and the embeddings, unless one of ``columns`` reads them."""
    nearest = candidates.nearest
    unused = {*candidates.lists, *candidates.exclude}
    unused |= {nearest.query, nearest.items} if nearest else set()
    names = {name for column in columns for name in resolve_refs(column).names()}
    names |= {each.column for each in service.outputs if unused.isdisjoint((each.ref, each.column))}
    plan = narrow_plan(service, names)
    # The log must say who was offered which item, even if no input depends on one of them.
    keys = {n: dtype for n, dtype in service.key_columns.items() if n not in plan.key_columns}
    return replace(plan, unread=FrozenMap({**plan.unread, **keys}))


def _column(service: ServicePlan, feature: str, dtype: str = "") -> str:
    column, types = feature.replace(":", "__"), output_types(service)
    if column not in types:
        refs = [output.ref for output in service.outputs]
        raise DefinitionError(
            f"Candidates: service {service.name!r} has no feature {_ref(feature)!r}",
            f"Add it to the service. {did_you_mean(_ref(feature), refs, 'features')}",
        )
    if dtype and types[column] != dtype:
        raise DefinitionError(
            f"Candidates: {feature} is {types[column]}, not {dtype}",
            "Name an embedding, such as last(col('vector'))."
            if dtype == "list<float>"
            else "Name a list of item keys, such as last(col('item_id'), k=50, distinct=True).",
        )
    return column


def _existence(service: ServicePlan, feature: str, item: str) -> Expr:
    column = _column(service, feature)
    output = next(each for each in service.outputs if each.column == column)
    view = next((each for each in service.views if each.role == output.view), None)
    aggregation = view.aggregations.get(output.feature) if view else None
    if (
        view is None
        or view.key_columns != (item,)
        or aggregation is None
        or aggregation.kind not in ("count", "first", "last")
        or aggregation.k is not None
        or aggregation.group is not None
        or aggregation.includes_request
    ):
        raise DefinitionError(
            f"Candidates: catalog={feature!r} does not tell whether an item exists",
            f"Name a plain count(), first() or last() of a view whose only key is {item}.",
        )
    return Col(column) > 0 if aggregation.kind == "count" else ~Col(column).is_null()


def _condition(service: ServicePlan, where: Expr) -> Expr:
    where = resolve_refs(where)
    for name in where.names():
        _column(service, name)
    where = convert_output_units(service, where)
    has_time = any(isinstance(node, QueryTime) for node in walk(where))
    if has_time or infer_dtype(where, output_types(service)) != "bool":
        raise DefinitionError(
            "Candidates: where= must be a condition on features",
            "For example: ref('product:stock') > 0. Use query_time() in a view instead.",
        )
    return where


def _nearest(service: ServicePlan, nearest: Nearest) -> NearestPlan:
    if (score := nearest.score) and service.request_columns.get(score) != "float":
        raise DefinitionError(
            f"Nearest: service {service.name!r} has no float request field {score!r}",
            f'Add RequestView("retrieval", request={{"{score}": float}}, '
            f'features={{"{score}": col("{score}")}}) to the service.',
        )
    query, items = (
        (_column(service, name, "list<float>"),) if name else ()
        for name in (nearest.query, nearest.items)
    )
    return NearestPlan(query, items, nearest.count, nearest.metric, score)


def _tower_inputs(service: ServicePlan, name: str, tower: Package) -> tuple[str, ...]:
    for output in tower.plan.outputs:
        if not plan_covers(service, narrow_plan(tower.plan, [output.column])):
            raise DefinitionError(
                f"Nearest: {name} reads {output.ref}, which service {service.name!r} lacks or "
                "defines differently",
                f"Add {output.view} to the service. If it has changed, run: tondo train "
                f"{tower.manifest.family} --promote",
            )
    return tuple(output_types(tower.plan))


def _check_sides(plan: CandidatePlan) -> None:
    """Checks that each feature can be read at the step that needs it."""
    for output in plan.query_plan.outputs:
        for name in sorted(plan.inputs_of(output.column) & {*plan.filled_columns}):
            raise DefinitionError(
                f"Candidates: {output.ref} needs {name}, which is unknown before the search",
                f"Define it in a view that has no key or request field {name}.",
            )
    for output in plan.index_plan.outputs if plan.nearest else ():
        for name in sorted(plan.inputs_of(output.column) - {plan.item}):
            raise DefinitionError(
                f"Candidates: {output.ref} needs {name}, so it cannot be in the index of items",
                "In where=, compare a feature of the item with one of the user or the request. "
                "List the items that a user has seen in exclude=.",
            )


def _ref(column: str) -> str:
    return column.replace("__", ":", 1)
