# compiled with mypyc
"""Checks and converts the values in a request's rows."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, final

from tondo.features.errors import BadInput
from tondo.features.online.reads.cache import ROWS_PER_TURN
from tondo.features.system.interpreter import share_gil
from tondo.features.values.integers import convert_whole_number
from tondo.serving.inputs.body import Row
from tondo.serving.inputs.fields import (
    Field,
    conversion_error,
    missing_field_error,
    unknown_field_error,
    wrong_type_error,
)

_MISSING: Final = object()
_PLAIN_TYPES: Final[dict[str, object]] = {"str": str, "bool": bool, "int": int, "float": float}
"""The JSON types of values that need no conversion."""


@final
class _Rule:
    def __init__(self, spec: Field, label: str) -> None:
        self.spec: Final = spec
        self.name: Final[str] = spec.name
        self._label: Final = label
        self._plain_type: Final = _PLAIN_TYPES.get(spec.dtype)

    def check(self, value: Any) -> Any:
        """Returns a value as the features need it. Raises BadInput."""
        if type(value) is self._plain_type and not (
            isinstance(value, int) and value.bit_length() > 63
        ):
            return value
        spec = self.spec
        if type(value) not in spec.kinds:
            # pandas uses NaN for missing values of any type
            value = convert_whole_number(value, spec.dtype) if value == value else None
            if type(value) not in spec.kinds:
                raise wrong_type_error(spec, value, self._label)
        try:
            return value if value is None or spec.convert is None else spec.convert(value)
        except (BadInput, OverflowError) as error:
            raise conversion_error(spec, error, self._label) from None


@final
class FieldReader:
    """Reads the expected fields. ``label`` is their term in messages, such as ``entity key``."""

    def __init__(self, fields: Sequence[Field], label: str) -> None:
        self._rules: Final = [_Rule(spec, label) for spec in fields]
        self._label: Final = label

    def read(self, row: dict[str, Any]) -> dict[str, Any]:
        """Returns the fields of a row. Raises BadInput for the first invalid or unknown one."""
        values: dict[str, Any] = {}
        self.read_into(values, row, 0)
        return values

    def read_into(self, values: dict[str, Any], row: dict[str, Any], repeated: int) -> None:
        """Adds the fields to ``values``. The row may have that many ``repeated`` names of those."""
        unknown_count = len(row) - repeated
        for rule in self._rules:
            value = row.get(rule.name, _MISSING)
            if value is not _MISSING:
                values[rule.name] = rule.check(value)
                unknown_count -= 1
            elif rule.spec.is_optional:
                values[rule.name] = None
            else:
                raise missing_field_error(rule.spec, row, self._label)
        if unknown_count:
            names = [name for name in row if name not in values] or list(row)
            raise unknown_field_error([rule.spec for rule in self._rules], names, self._label)


@final
class RowReader:
    """Merges each row's entity keys and request fields. ``shared`` keys may be in both."""

    def __init__(
        self, keys: Sequence[Field], fields: Sequence[Field], shared: Sequence[Field]
    ) -> None:
        self._keys: Final = FieldReader(keys, "entity key")
        self._fields: Final = FieldReader(fields, "request field")
        self._shared: Final = [_Rule(spec, "request field") for spec in shared]

    def read(self, rows: tuple[Row, ...]) -> list[dict[str, Any]]:
        """Returns the checked rows. Raises BadInput for the first invalid value."""
        results: list[dict[str, Any]] = []
        for row in rows:
            if len(results) % ROWS_PER_TURN == ROWS_PER_TURN - 1:
                share_gil()
            values, entities = dict[str, Any](), row.entities
            # Callers need not change when a new version also looks a request field up as a key.
            for rule in self._shared:
                if rule.name not in entities and rule.name in row.request:
                    entities = {**entities, rule.name: row.request[rule.name]}
            self._keys.read_into(values, entities, 0)
            self._fields.read_into(values, row.request, self._count_repeated(row.request, values))
            results.append(values)
        return results

    def _count_repeated(self, request: dict[str, Any], keys: dict[str, Any]) -> int:
        """Counts the fields that repeat an entity key. Raises BadInput if the values conflict."""
        count = 0
        for rule in self._shared:
            if rule.name in request:
                count += 1
                if rule.check(request[rule.name]) != keys[rule.name]:
                    raise BadInput(
                        f"{rule.name!r} has conflicting values as an entity key and as a request "
                        "field",
                        'Send it only once, in "entities".',
                    )
        return count
