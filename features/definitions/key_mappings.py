"""Validates ``key=``, which says where a view or a role gets its entity key from."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from tondo.features.definitions.sources import Entity
from tondo.features.errors import DefinitionError
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.composition import aggregations_in
from tondo.features.language.derivation import check_expr_size, error_context, feature_references
from tondo.features.language.expressions import (
    Col,
    Expr,
    reject_incomplete_when,
    to_expr,
    uses_query_time,
)
from tondo.features.language.types import infer_dtype
from tondo.features.values.checks import check_type
from tondo.features.values.dtypes import DType
from tondo.features.values.frozen import FrozenMap
from tondo.features.values.naming import did_you_mean, validate_column_name

KeyMapping = Mapping[str, str | Expr]
"""Maps an entity's key names to columns or expressions. An omitted key is its own column."""
_COMPUTED_PREFIX = "__key__"


def key_column_names(owner: str, entity: Entity, key: KeyMapping) -> tuple[str, ...]:
    """Returns the column for each entity key. An expression gets a hidden name."""
    return tuple(
        part if isinstance(part := key.get(name, name), str) else computed_column(owner, name)
        for name in entity.keys
    )


def computed_column(owner: str, key_name: str) -> str:
    """Returns the hidden column name for a key that a view or role computes."""
    return f"{_COMPUTED_PREFIX}{owner}__{key_name}"


def is_computed_column(name: str) -> bool:
    """Whether a key column is computed, rather than read from the rows."""
    return name.startswith(_COMPUTED_PREFIX)


def key_expressions(key: KeyMapping) -> dict[str, Expr]:
    """Returns the keys that are computed, by name."""
    return {name: part for name, part in key.items() if isinstance(part, Expr)}


def validate_event_key(view: str, entity: Entity, key: Any) -> KeyMapping:
    """Validates a view's ``key=``, which may read only the event's columns."""
    parts = _validate_mapping(f"view {view!r}", entity, key)
    for name, expr in key_expressions(parts).items():
        if feature_references(expr) or uses_query_time(expr):
            raise DefinitionError(
                f"view {view!r}: the key {name!r} of an event can depend only on its columns",
                "To look the view up by a feature or by query_time(), add "
                f"{view}.as_('…', key={{{name!r}: …}}) to the service.",
            )
    return FrozenMap({n: part for n, part in parts.items() if isinstance(part, Expr) or part != n})


def validate_lookup_key(role: str, entity: Entity, key: Any) -> KeyMapping:
    """Validates a role's ``key=``, which may read request fields, features and the query time."""
    parts = _validate_mapping(f"role {role!r}", entity, key)
    for name, expr in key_expressions(parts).items():
        for ref in feature_references(expr):
            if ":" not in ref:
                raise DefinitionError(
                    f"role {role!r}: key {name!r} references {ref!r} without its view",
                    f"Write ref('VIEW:{ref}') for a feature, or col({ref!r}) for a request field.",
                )
    return parts


def check_key_type(context: str, expr: Expr, schema: Mapping[str, DType], dtype: DType) -> None:
    """Raises DefinitionError unless a key expression has the type that its entity declares."""
    with error_context(context):
        actual_type = infer_dtype(expr, schema)
    if actual_type != dtype:
        hint = f"Add .cast({dtype!r}), or declare the entity with type={actual_type!r}."
        if actual_type == "float":
            hint = "Use an int key, such as x.bins([10, 20]) or (x * 100).round().cast(int)."
        elif "<" in actual_type:
            hint = "Select one item, with [0] or .get(…)."
        raise DefinitionError(f"{context} is {actual_type}, but the entity requires {dtype}", hint)


def _validate_mapping(context: str, entity: Entity, key: Any) -> KeyMapping:
    check_type(context, "key", key, Mapping)
    for name in key:
        if name not in entity.keys:
            raise DefinitionError(
                f"{context}: {name!r} is not a key of the entity {entity.name!r}",
                did_you_mean(str(name), entity.keys, "keys"),
            )
    return FrozenMap({n: _validate_part(context, n, key[n]) for n in entity.keys if n in key})


def _validate_part(context: str, name: str, part: Any) -> str | Expr:
    reject_incomplete_when(part)
    if isinstance(part, Aggregation | Expr) and any(True for _ in aggregations_in(part)):
        raise DefinitionError(
            f"{context}: key {name!r} cannot contain an aggregation",
            "Define it as a feature of another view, and use "
            f"as_('…', key={{{name!r}: ref('VIEW:FEATURE')}}).",
        )
    if isinstance(part, int):
        raise DefinitionError(
            f"{context}: {part!r} is not a valid column name",
            f"For a constant key, write lit({part!r}).",
        )
    if isinstance(part, Col) or not isinstance(part, Expr):
        return validate_column_name(context, part.name if isinstance(part, Col) else part)
    check_expr_size(f"{context}: key {name!r}", part)
    return to_expr(part)
