"""Compares feature plans output by output."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace
from typing import Any

from tondo.features.definitions.comparison import semantic_data
from tondo.features.definitions.fingerprint import fingerprint_data, fingerprint_of
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import ServicePlan, select_outputs
from tondo.features.definitions.resolution import ServiceMembers
from tondo.features.definitions.views import FeatureView, ViewRole, with_features
from tondo.features.lineage.columns import signature
from tondo.features.values.frozen import FrozenMap


def changed_outputs(old: ServicePlan, new: ServicePlan) -> set[str]:
    """Returns the output columns of ``new`` that ``old`` lacks or computes differently."""
    if old.fingerprint == new.fingerprint:
        return set()
    columns = (output.column for output in new.outputs)
    return {name for name in columns if _computation(old, name) != _computation(new, name)}


def service_meaning(library: Library, name: str) -> Any:
    """Returns data that is equal for two services only if their models get the same values."""
    service = library.service(name)
    data = semantic_data(service)
    if not (members := ServiceMembers(library, service)).sources_without_schema():
        plan = resolve(library, service)
        return data | {
            "views": [(each.column, _computation(plan, each.column)) for each in plan.outputs]
        }
    for entry in (each for each in data["views"] if isinstance(each, dict)):
        entry.get("view", entry).pop("source", None)
    views = (each.view if isinstance(each, ViewRole) else each for each in members.by_role.values())
    return data, [view_meaning(v) if isinstance(v, FeatureView) else v.fingerprint for v in views]


def view_meaning(view: FeatureView) -> str:
    """Like a fingerprint, but ignores a derived table's columns that the view does not read."""
    if view.source.derived is None:
        return view.fingerprint
    data, names = fingerprint_data(view), {*view.columns_read()} - view.source.joined.keys()
    data["source"]["derived"] = {name: signature(view.source, name) for name in names}
    return fingerprint_of(data)


def minimal_plan(plan: ServicePlan, columns: Collection[str]) -> ServicePlan:
    """Returns a plan for some outputs that needs only the keys and fields of their views."""
    subplan = select_outputs(plan, columns)
    return replace(
        subplan,
        requests=tuple(request for request in subplan.requests if request.features),
        computed_keys=tuple(key for view in subplan.views for key in plan.keys_of(view.role)),
        unread=FrozenMap(),
        unread_fields=FrozenMap(),
        unread_ids=FrozenMap(),
    )


@dataclass(frozen=True, slots=True, eq=False)
class _ViewPart:
    """Some features of a view, which equal those that have the same meaning."""

    view: FeatureView
    features: Collection[str]

    def __eq__(self, other: object) -> bool:
        # Narrowing a view checks it again, and most views of a changed service are the same.
        return isinstance(other, _ViewPart) and (
            (self.view is other.view and self.features == other.features)
            or self._meaning() == other._meaning()
        )

    def __hash__(self) -> int:
        return hash(self._meaning())

    def _meaning(self) -> str:
        return view_meaning(with_features(self.view, self.features))


def _computation(plan: ServicePlan, column: str) -> Any:
    """Returns comparable data about everything that an output's value depends on."""
    subplan = minimal_plan(plan, [column])
    views = {
        each.role: (_ViewPart(each.view, each.features), each.key_columns) for each in subplan.views
    }
    named_expressions = [
        *((f"{r.view.name}:{name}", expr) for r in subplan.requests for name, expr in r.derived),
        *((key.column, key.expr) for key in subplan.computed_keys),
    ]
    expressions = {name: fingerprint_of(expr) for name, expr in named_expressions}
    return views, expressions, subplan.request_columns, [o.dtype for o in subplan.outputs]
