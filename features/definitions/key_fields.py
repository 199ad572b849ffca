"""Finds the types of the request fields that only a role's key reads."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import product

from tondo.features.definitions.views import FeatureView
from tondo.features.errors import DefinitionError
from tondo.features.language.expressions import Expr
from tondo.features.language.types import infer_dtype
from tondo.features.language.units.conversion import Units
from tondo.features.values.dtypes import DType

_SCALAR_TYPES = ("int", "float", "str", "time", "bool")
_MAX_INFERRED_FIELDS = 3
"""Inference tries every combination of types."""


def infer_key_fields(
    context: str,
    expr: Expr,
    dtype: DType,
    known_types: Mapping[str, DType],
    views: Sequence[FeatureView],
) -> dict[str, DType]:
    """Returns the types of the fields in a key of type ``dtype`` that ``known_types`` lacks.

    A field has the type of the source column with its name: in the first view, or else in all
    others that have one. Otherwise, only one type must fit. Raises DefinitionError.
    """
    names = [name for name in expr.names() if name not in known_types]
    fields = {name: kind for name in names if (kind := _column_type(name, views))}
    names = [name for name in names if name not in fields]
    if not names:
        return fields
    candidates = []
    if len(names) <= _MAX_INFERRED_FIELDS:
        for types in product(_SCALAR_TYPES, repeat=len(names)):
            candidate = dict(zip(names, types, strict=True))
            schema = {**known_types, **fields, **candidate}
            with suppress(DefinitionError):
                if infer_dtype(Units(schema).convert(expr), schema) == dtype:
                    candidates.append(candidate)
    if len(candidates) == 1:
        return fields | candidates[0]
    example = candidates[0] if candidates else dict.fromkeys(names, "str")
    raise DefinitionError(
        f"{context}: cannot infer the type of the request field {', '.join(map(repr, names))}",
        f"Declare it in a request view of the service, such as RequestView('inputs', "
        f"request={example}, features={{'value': col({names[0]!r})}}).",
    )


def _column_type(name: str, views: Sequence[FeatureView]) -> DType | None:
    first_type, *other_types = (view.source.columns.get(name) for view in views)
    types = {first_type} if first_type else set(other_types) - {None}
    return types.pop() if len(types) == 1 else None
