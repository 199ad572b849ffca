"""Computes fingerprints: hashes of definitions that ignore metadata and storage layout."""

from __future__ import annotations

import hashlib
from abc import ABC, abstractmethod
from collections.abc import Mapping
from typing import Any

from tondo.features.definitions.derivations import RayData, Select
from tondo.features.definitions.serial import to_canonical_json, to_data
from tondo.features.definitions.sources import Source
from tondo.features.definitions.sql_text import sql_tokens
from tondo.features.values.checks import set_fields
from tondo.features.values.frozen import ByValue
from tondo.features.values.naming import declared_table

METADATA_FIELDS = frozenset({"description", "owner", "tags", "deprecated"})
"""Fields that describe a definition without changing its values."""
_FORMAT_FIELDS = frozenset(
    {"dates", "decimal", "encoding", "optional", "read_as", "sheet", "times", "units"}
)
"""Source fields that describe the input format. Rows stored in the lake are converted only once."""
_LAYOUT_FIELDS = frozenset({"bucket_by", "expect", "keep", "partitions", "topic"})
"""Source fields that configure storage and do not affect feature values."""
_UNHASHED_INPUT_FIELDS = ("joins", "name", "schema")


class Computed(ByValue, ABC):
    """Base class of the definitions and plans that compute feature values."""

    __slots__ = ("_fingerprint",)

    @property
    def fingerprint(self) -> str:
        """A 12-digit hex hash of the computation. Descriptions do not affect it."""
        fingerprint: str | None = getattr(self, "_fingerprint", None)
        if fingerprint is None:  # definitions are immutable, so it is computed once
            set_fields(self, _fingerprint=(fingerprint := fingerprint_of(self)))
        return fingerprint

    @abstractmethod
    def hashed_data(self) -> Any:
        """Returns the serialized parts that determine the values."""


def fingerprint_data(definition: Any) -> Any:
    """Returns the parts of a definition, expression or plan that determine its values."""
    if isinstance(definition, Computed):
        return definition.hashed_data()
    return strip_metadata(to_data(definition))


def fingerprint_of(definition: Any) -> str:
    """Hashes a definition's computation and returns a 12-digit SHA-256 hex prefix."""
    return hashlib.sha256(to_canonical_json(fingerprint_data(definition))).hexdigest()[:12]


def strip_metadata(data: Any) -> Any:
    """Returns serialized data without descriptive fields, such as the owner and tags."""
    if isinstance(data, list):
        return [*map(strip_metadata, data)]
    if not isinstance(data, Mapping):
        return data
    if data.get("is") == "lit":
        return {k: v for k, v in data.items() if k != "unit"}  # the engines read only the number
    if data.get("is") == "python_function":
        return {k: v for k, v in data.items() if k != "examples"}
    ignored_fields = METADATA_FIELDS if "is" in data else ()
    return {k: strip_metadata(v) for k, v in data.items() if k not in ignored_fields}


def derivation_digest(source: Source) -> str:
    """Hashes the code and the inputs of a derived source, and returns 12 hex digits."""
    return hashlib.sha256(to_canonical_json(_derivation_data(source))).hexdigest()[:12]


def _derivation_data(source: Source) -> Any:
    """Omits the lookback, which changes no row, and input schemas, which may be inferred later."""
    derived = source.derived
    assert isinstance(derived, Select | RayData), source.name
    inputs = [(name, input_options(input)) for name, input in source.inputs.items()]
    if isinstance(derived, Select):
        return {"sql": sql_tokens(derived.sql), "inputs": dict(inputs), "times": source.times}
    return {"code": derived.code.digest, "inputs": inputs, "times": source.times}


def input_options(source: Source) -> dict[str, Any]:
    """Returns the options that decide which rows a derived table gets from this source."""
    return {k: v for k, v in source_options(source).items() if k not in _UNHASHED_INPUT_FIELDS}


def source_options(source: Source) -> dict[str, Any]:
    """Returns a source's serialized options, without those that do not affect its values."""
    ignored_fields = _LAYOUT_FIELDS | _FORMAT_FIELDS if source.at is None else _LAYOUT_FIELDS
    data = {k: v for k, v in strip_metadata(to_data(source)).items() if k not in ignored_fields}
    if source.before_image is None:
        del data["before_image"]  # keeps the fingerprints from before this field existed
    if source.derived is not None:
        data |= {"derived": derivation_digest(source), "table": declared_table(source.table)}
    return data
