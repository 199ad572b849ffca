"""Finds the ``key=`` expressions that plan warnings must check, and ambiguous key fields."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from tondo.features.definitions.key_mappings import key_expressions
from tondo.features.definitions.request_events import own_columns
from tondo.features.definitions.views import FeatureService, FeatureView, ViewRole
from tondo.features.findings import Finding
from tondo.features.language.expressions import Expr
from tondo.features.values.naming import short_name


def labeled_keys(definition: object) -> Iterator[tuple[str, Expr, FeatureView]]:
    """Yields each key expression in a view or service, with its name in messages and its view."""
    if isinstance(definition, FeatureView):
        for name, expr in key_expressions(definition.key).items():
            yield f"the key {name!r}", expr, definition
    elif isinstance(definition, FeatureService):
        for role in (member for member in definition.views if isinstance(member, ViewRole)):
            for name, expr in key_expressions(role.key).items():
                yield f"the key {name!r} of role {role.role}", expr, role.view


def ambiguous_field_warnings(
    service: FeatureService, views: Mapping[str, FeatureView]
) -> Iterator[Finding]:
    """Warns if ``including_request()`` would take two different columns from one request field."""
    for role in _roles(service, views):
        view = role.view
        columns = own_columns(*(a for a in view.aggregations.values() if a.includes_request))
        for name in role.key_columns:
            if name in columns and name not in view.event_key_columns:
                yield Finding(
                    "ambiguous-field",
                    f"{role.role} reads the request's {name!r} both as its key and as the "
                    "event's column of that name, but stored events take their key from "
                    f"{', '.join(view.key_inputs)}",
                    "Look the view up in the same way, with "
                    f"{short_name(view.name)}.as_({role.role!r}, key=…).",
                    severity="error",
                )


def _roles(service: FeatureService, views: Mapping[str, FeatureView]) -> list[ViewRole]:
    roles = {member.role: member for member in service.views if isinstance(member, ViewRole)}
    for member in service.views:
        view = views.get(member.partition(":")[0]) if isinstance(member, str) else member
        if isinstance(view, FeatureView) and view.key:
            roles.setdefault(short_name(view.name), ViewRole(view, short_name(view.name)))
    return [*roles.values()]
