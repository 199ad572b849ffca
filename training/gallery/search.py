"""Searches for versions by everything that is known about them."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable
from dataclasses import dataclass

from tondo.features.errors import BadInput
from tondo.features.values.naming import did_you_mean
from tondo.training.gallery.model_version import ModelVersion

Value = str | int | float
Fact = tuple[str, Value]
"""The name and the value of something that is known about a version."""
MANY = frozenset({"alias", "fingerprint", "parent", "snapshot", "table", "view"})
"""Names with several values for one version."""
FIELDS = MANY | {
    *("code", "commit", "created", "description", "digest", "dirty", "expires", "family"),
    *("framework", "metric", "owner", "pruned", "run", "runtime", "service", "set", "version"),
}
"""Names that every version can have, which are not metrics, parameters or labels."""
COMPARISONS = ("<", "<=", ">", ">=")
_FIRST = frozenset("-0123456789")
_NUMBER = re.compile(r"-?[0-9]+(\.[0-9]+)?(e[+-]?[0-9]+)?")


@dataclass(frozen=True, slots=True)
class Condition:
    """``auc > 0.7``: a name, one of ``= != < <= > >= ~`` (contains), and a value.

    Texts are compared in lower case, and numbers as numbers even if they are text. A version
    without such a value does not match. One with several matches ``!=`` if all of them differ.
    """

    name: str
    sign: str
    value: Value


@dataclass(frozen=True, slots=True)
class Search:
    """The versions for which all conditions hold, sorted by a value; those without it are left out.

    By default the newest come first. ``after`` is the last version of the page before.
    """

    conditions: tuple[Condition, ...] = ()
    sort: str = "created"
    descending: bool = True
    limit: int | None = None
    after: tuple[str, int] | None = None


def having(name: str, value: Value) -> Search:
    """A search for all versions with a value."""
    return Search((Condition(name, "=", value),))


def facts_of(version: ModelVersion, aliases: Iterable[str]) -> set[Fact]:
    """Everything that a version can be found by; metrics are those of all test rows."""
    line = version.lineage
    single = {
        **line.parameters,
        **version.labels,
        **{m.name: m.value for m in version.metrics if (m.split, m.segment) == ("test", "")},
        "code": line.code_digest,
        "commit": line.commit,
        "created": version.created_at,
        "description": version.description,
        "digest": version.digest,
        "dirty": line.dirty,
        "expires": version.expires_at,
        "family": version.family,
        "framework": version.framework,
        "metric": version.primary_metric,
        "owner": version.owner,
        "pruned": version.pruned_at is not None,
        "run": line.run_id,
        "runtime": version.runtime,
        "service": version.service,
        "set": line.training_set,
        "version": version.version,
    }
    several = [
        *(("alias", alias) for alias in aliases),
        *(("fingerprint", fingerprint) for fingerprint in line.features.values()),
        *(("parent", f"{version.family}:{parent}") for parent in line.parents),
        *(("snapshot", f"{table}@{snapshot}") for table, snapshot in line.snapshots.items()),
        *(("table", table) for table in line.snapshots),
        *(("view", view) for view in line.features),
    ]
    pairs = ((name, value) for name, value in single.items() if name not in MANY)
    return {(name, comparable(v)) for name, v in (*pairs, *several) if _is_known(v)}


def comparable(value: object) -> Value:
    """A value as it is compared: a number if it reads as one, else text in lower case."""
    if isinstance(value, int | float) and not isinstance(value, bool):
        return value if abs(value) < 2**63 else float(value)
    text = str(value).lower()
    if text[:1] not in _FIRST or not _NUMBER.fullmatch(text):
        return text
    return int(text) if text.lstrip("-").isdecimal() and len(text) < 19 else float(text)


def _is_known(value: object) -> bool:
    return value not in (None, "") and not (isinstance(value, float) and math.isnan(value))


def check_search(search: Search) -> None:
    """Raises BadInput for a sign that does not exist, or if versions cannot be sorted so."""
    for condition in search.conditions:
        if condition.sign not in (*COMPARISONS, "=", "!=", "~"):
            raise BadInput(f"{condition.sign!r} does not compare values", "Use = != < <= > >= ~.")
    if search.sort in MANY:
        raise BadInput(
            f"versions cannot be sorted by {search.sort}: each can have several",
            "Sort by a metric, a parameter or created.",
        )


def check_names(search: Search, known: Iterable[str]) -> None:
    """Raises BadInput for a name that no version has; ``known`` are those that some have."""
    names = {*known, *FIELDS}
    for name in (search.sort, *(condition.name for condition in search.conditions)):
        if name not in names:
            raise BadInput(f"no version has {name!r}", did_you_mean(name, names, "names"))


def lacks_page(search: Search) -> BadInput:
    """The error for a page after a version that is not among those that are sorted."""
    family, version = search.after or ("", 0)
    return BadInput(
        f"there is no page after {family}:{version}", "Give the last version of the page before."
    )
