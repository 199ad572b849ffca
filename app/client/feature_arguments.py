"""Converts the ``features`` argument of a join to request fields."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from tondo.app.client.arguments import join_names
from tondo.app.errors import BadInput
from tondo.features.definitions.serial import to_data
from tondo.features.definitions.views import FeatureService, ServiceMember
from tondo.features.language.expressions import Operand

FeatureSelection = ServiceMember | FeatureService | Iterable[ServiceMember | FeatureService]
"""References such as ``view:*``, a service's name, definitions, or a list that mixes them."""


def feature_fields(features: FeatureSelection) -> dict[str, Any]:
    """Returns the request's ``features`` field, plus ``drafts`` if there are any definitions."""
    is_single = isinstance(features, str | Operand) or not isinstance(features, Iterable)
    items: list[Any] = [features] if is_single else list(features)  # type: ignore[arg-type]
    values = features.values() if isinstance(features, Mapping) else items
    if any(isinstance(value, Operand) for value in values):
        raise BadInput(
            "features must be in a view to be joined",
            "Pass FeatureView('name', entity=…, source=…, features={'feature': …}).",
        )
    if all(isinstance(item, str) for item in items):
        return {"features": join_names(items)}
    drafts: list[Any] = []
    for item in items:
        if not isinstance(item, ServiceMember | FeatureService):
            raise BadInput(
                f"expected a name, a view or a service, not a value of type {type(item).__name__}",
                "Pass a view, a reference such as 'view:feature', or a list of them.",
            )
        drafts += map(str.strip, item.split(",")) if isinstance(item, str) else [to_data(item)]
    return {"features": "", "drafts": drafts}
