"""Searches model versions by metrics, parameters, labels and lineage."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable
from dataclasses import dataclass

from tondo.features.errors import BadInput
from tondo.features.values.naming import did_you_mean
from tondo.training.gallery.model_version import ModelVersion

AttributeValue = str | int | float
SearchAttribute = tuple[str, AttributeValue]
"""The name and value of a version's searchable attribute."""
MULTI_VALUED_FIELDS = frozenset({"alias", "fingerprint", "parent", "snapshot", "table", "view"})
"""The attributes that can have multiple values per version."""
FIELDS = MULTI_VALUED_FIELDS | {
    *("code", "commit", "created", "description", "digest", "dirty", "expires", "family"),
    *("framework", "metric", "owner", "pruned", "run", "runtime", "service", "set", "version"),
}
"""The built-in attributes, as opposed to metrics, parameters and labels."""
RANGE_OPERATORS = ("<", "<=", ">", ">=")
_NUMBER_START = frozenset("-0123456789")
_NUMBER_PATTERN = re.compile(r"-?[0-9]+(\.[0-9]+)?(e[+-]?[0-9]+)?")


@dataclass(frozen=True, slots=True)
class Condition:
    """A search filter such as ``auc > 0.7``, using ``= != < <= > >=`` or ``~`` (contains).

    Strings are compared case-insensitively, and numeric strings as numbers. A version without the
    attribute does not match. A multi-valued attribute matches ``!=`` if all of its values differ.
    """

    name: str
    sign: str
    value: AttributeValue


@dataclass(frozen=True, slots=True)
class Search:
    """A query for the versions that match all conditions, newest first by default.

    Versions without the ``sort`` attribute are omitted. ``after`` is the last version on the
    previous page.
    """

    conditions: tuple[Condition, ...] = ()
    sort: str = "created"
    descending: bool = True
    limit: int | None = None
    after: tuple[str, int] | None = None


def having(name: str, value: AttributeValue) -> Search:
    """Returns a search for the versions whose attribute ``name`` equals ``value``."""
    return Search((Condition(name, "=", value),))


def searchable_attributes(version: ModelVersion, aliases: Iterable[str]) -> set[SearchAttribute]:
    """Returns a version's searchable attributes, with metrics from the whole test split."""
    lineage = version.lineage
    scalar_fields = {
        **lineage.parameters,
        **version.labels,
        **{m.name: m.value for m in version.metrics if (m.split, m.segment) == ("test", "")},
        "code": lineage.code_digest,
        "commit": lineage.commit,
        "created": version.created_at,
        "description": version.description,
        "digest": version.digest,
        "dirty": lineage.dirty,
        "expires": version.expires_at,
        "family": version.family,
        "framework": version.framework,
        "metric": version.primary_metric,
        "owner": version.owner,
        "pruned": version.pruned_at is not None,
        "run": lineage.run_id,
        "runtime": version.runtime,
        "service": version.service,
        "set": lineage.training_set,
        "version": version.version,
    }
    list_fields = [
        *(("alias", alias) for alias in aliases),
        *(("fingerprint", fingerprint) for fingerprint in lineage.features.values()),
        *(("parent", name) for name in version.parent_names),
        *(("snapshot", f"{table}@{snapshot}") for table, snapshot in lineage.snapshots.items()),
        *(("table", table) for table in lineage.snapshots),
        *(("view", view) for view in lineage.features),
    ]
    pairs = (
        (name, value) for name, value in scalar_fields.items() if name not in MULTI_VALUED_FIELDS
    )
    return {(name, normalize_value(v)) for name, v in (*pairs, *list_fields) if _has_value(v)}


def normalize_value(value: object) -> AttributeValue:
    """Normalizes a value for comparison: a number if possible, else a lower-case string."""
    if isinstance(value, int | float) and not isinstance(value, bool):
        return value if abs(value) < 2**63 else float(value)
    text = str(value).lower()
    if text[:1] not in _NUMBER_START or not _NUMBER_PATTERN.fullmatch(text):
        return text
    return int(text) if text.lstrip("-").isdecimal() and len(text) < 19 else float(text)


def _has_value(value: object) -> bool:
    return value not in (None, "") and not (isinstance(value, float) and math.isnan(value))


def check_search(search: Search) -> None:
    """Raises BadInput for an unknown operator or a multi-valued sort attribute."""
    for condition in search.conditions:
        if condition.sign not in (*RANGE_OPERATORS, "=", "!=", "~"):
            raise BadInput(
                f"{condition.sign!r} is not a comparison operator", "Use = != < <= > >= ~."
            )
    if search.sort in MULTI_VALUED_FIELDS:
        raise BadInput(
            f"cannot sort versions by {search.sort}: the attribute can have several values",
            "Sort by a metric, a parameter or created.",
        )


def check_names(search: Search, indexed_names: Iterable[str]) -> None:
    """Raises BadInput if a search uses an attribute that no version has."""
    names = {*indexed_names, *FIELDS}
    for name in (search.sort, *(condition.name for condition in search.conditions)):
        if name not in names:
            raise BadInput(
                f"unknown version attribute {name!r}", did_you_mean(name, names, "names")
            )


def invalid_cursor_error(search: Search) -> BadInput:
    """Returns the error for an ``after`` version that is not in the sorted results."""
    family, version = search.after or ("", 0)
    return BadInput(
        f"no page found after {family}:{version}", "Pass the last version of the previous page."
    )
