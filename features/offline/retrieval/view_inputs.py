"""Finds what each view of a plan depends on, to tell which views two joins have in common."""

from __future__ import annotations

import hashlib
from collections.abc import Collection
from dataclasses import dataclass, replace

from tondo.features.batch.map_lookups import find_lookups
from tondo.features.definitions.joined import sources_by_table
from tondo.features.definitions.plan import ServicePlan, select_outputs
from tondo.features.definitions.serial import to_canonical_json, to_data
from tondo.features.definitions.sources import Source
from tondo.features.language.derivation import feature_references


@dataclass(frozen=True, slots=True)
class ViewInputs:
    """The direct and indirect inputs of a role or request view.

    Attributes:
        digest: A hash of the definitions.
        views: The names of this view and of all that it reads.
        columns: The spine's columns besides the time. Some may be optional or computed.
        sources: The sources by table.
    """

    digest: str
    views: frozenset[str]
    columns: frozenset[str]
    sources: dict[str, Source]
    calls_python: bool


def trace_views(plan: ServicePlan) -> dict[str, ViewInputs]:
    """Returns the inputs of each role and request view that the plan computes."""
    names = [view.role for view in plan.views] + [r.view.name for r in plan.requests if r.derived]
    direct_inputs = {name: _direct_inputs(plan, name) for name in names}

    def trace(name: str) -> ViewInputs:
        # There can be cycles: a request view may compute a role's key and also read that role.
        views = [name]
        for view in views:
            views += sorted(direct_inputs[view].views.difference(views))
        inputs = [direct_inputs[view] for view in views]
        return ViewInputs(
            digest=hashlib.sha256("".join(each.digest for each in inputs).encode()).hexdigest(),
            views=frozenset(views),
            columns=frozenset(column for each in inputs for column in each.columns),
            sources={table: source for each in inputs for table, source in each.sources.items()},
            calls_python=any(each.calls_python for each in inputs),
        )

    return {name: trace(name) for name in names}


def shared_views(first: ServicePlan, second: ServicePlan) -> set[str]:
    """Returns the views that have the same columns in both plans, given the same rows and data."""
    digests = {inputs.digest for inputs in trace_views(first).values()}
    return {name for name, inputs in trace_views(second).items() if inputs.digest in digests}


def without_views(plan: ServicePlan, views: Collection[str]) -> ServicePlan:
    """Removes the outputs of ``views``. Features that the other views read are still computed."""
    return select_outputs(plan, {each.column for each in plan.outputs if each.view not in views})


def _direct_inputs(plan: ServicePlan, name: str) -> ViewInputs:
    parts: list[object] = [plan.lag, *(each for each in plan.outputs if each.view == name)]
    if plan.delay:  # the other plans keep their digests
        parts.append(plan.delay)
    if view := next((view for view in plan.views if view.role == name), None):
        keys, lookups = plan.keys_of(name), find_lookups(plan, view)
        parts += [view, *keys, *lookups, *(lookup.key for lookup in lookups.values())]
        refs, columns = plan.key_references(name), {*view.key_columns, *view.request_columns}
        columns.update(view.request_ids, view.matching_fields, *(key.fields for key in keys))
        columns.update(*(lookup.fields for lookup in lookups.values()))
        sources = sources_by_table({name: (view.view.source, view.source_columns)})
    else:
        request = next(request for request in plan.requests if request.view.name == name)
        parts.append(replace(request, schema={}))  # which follows from the views that it reads
        refs = {ref for _, expr in request.derived for ref in feature_references(expr)}
        columns, sources = {*request.view.request}, {}
    text = to_canonical_json([*map(to_data, parts)])
    return ViewInputs(
        digest=hashlib.sha256(text).hexdigest(),
        views=frozenset(ref.partition(":")[0] for ref in refs if ":" in ref),
        columns=frozenset(columns),
        sources=sources,
        calls_python=b'"python_function"' in text,
    )
