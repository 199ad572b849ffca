"""The stored evidence about model versions: their checks, forced promotions and /v2 clients."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any

import orjson

from tondo.app.catalog.resources import StoredResource
from tondo.app.catalog.store import Catalog
from tondo.features.durations import DAY
from tondo.features.findings import Finding
from tondo.features.findings.finding import FindingData
from tondo.training.gallery import ModelVersion

CHECK_KEY = "check"
"""The key of a ``VersionCheck`` in a run's status."""
FORCED, TENSOR_USE = "force", "tensor use"
"""Actions in the history of a model family."""
TENSOR_USE_PERIOD = 30 * DAY
_CRITERIA = ("gates", "metric", "metrics", "segments")
_CHECK_PREFIX = "check of version "


@dataclass(frozen=True, slots=True)
class VersionCheck:
    """The result of checking a version. Its messages may name segments, but quote no rows.

    Attributes:
        against: The version that it was compared with, if any.
        criteria: The ``criteria_digest`` of the model that judged it.
        is_applied: Whether those were the applied criteria at the time.
        own_problem: Why the gates hold it even where it replaces nothing.
        problem: Why they hold it as the successor of ``against``.
        why: Why they let it pass.
        defect: A problem that only its training could see.
        has_rows: False if the installation had no rows to judge by.
        leaks: The leaks that its definitions prove.
        findings: Its other findings, without their texts.
    """

    against: int | None
    criteria: str
    is_applied: bool = True
    own_problem: str = ""
    problem: str = ""
    why: str = ""
    defect: str = ""
    has_rows: bool = True
    leaks: Sequence[FindingData] = ()
    findings: Sequence[FindingData] = ()

    @classmethod
    def of(cls, run: StoredResource | None) -> VersionCheck | None:
        """Returns a run's check. Unfinished runs and those of release 1.0 have none."""
        data = run.status.detail.get(CHECK_KEY) if run else None
        return cls(**data) if data else None

    def data(self) -> dict[str, Any]:
        """Returns it as JSON data."""
        return asdict(self)

    def problem_against(self, predecessor: ModelVersion | None) -> str | None:
        """Returns why the gates hold the version, "" if they do not, or None if that is unknown."""
        if predecessor is not None and predecessor.version == self.against:
            return self.problem
        return self.own_problem if self.own_problem or predecessor is None else None


def without_texts(findings: Sequence[Finding]) -> list[FindingData]:
    """Returns the distinct findings for a ``VersionCheck``, since their texts may quote rows."""
    keys = dict.fromkeys((each.code, each.subject, each.severity) for each in findings)
    return [Finding(code, "", "", subject, severity).data() for code, subject, severity in keys]


def criteria_digest(definition: Mapping[str, Any] | None) -> str:
    """Returns the digest of what decides about a model's versions, or "" without a definition."""
    if not definition:
        return ""
    parts = [*map(definition.get, _CRITERIA), definition.get("spine", {}).get("weight")]
    metrics = definition.get("metric"), *definition.get("metrics", ())
    if any(isinstance(each, Mapping) for each in metrics):  # a function has no digest of its own
        parts.append(definition.get("code"))
    text = orjson.dumps(parts, option=orjson.OPT_SORT_KEYS)
    return hashlib.sha256(text).hexdigest()[:16]


def applied_criteria(catalog: Catalog, family: str) -> str:
    """Returns the ``criteria_digest`` of a family's applied definition."""
    stored = catalog.find("ModelFamily", family)
    return criteria_digest(stored.resource.spec.get("definition") if stored else None)


def check_reason(version: int, against: int | None) -> str:
    """Returns the ``why`` of the run that checks a version, by which that run is found."""
    return f"{_CHECK_PREFIX}{version}" + (f" against version {against}" if against else "")


def is_check_run(run: StoredResource) -> bool:
    """Whether a run checks a version, instead of training one."""
    return str(run.resource.spec.get("why", "")).startswith(_CHECK_PREFIX)


def latest_check_run(
    catalog: Catalog, version: ModelVersion, predecessor: ModelVersion | None
) -> StoredResource | None:
    """Returns the newest run that checks a version as the successor of another."""
    against = predecessor.version if predecessor else None
    identity = version.family, check_reason(version.version, against)
    runs = catalog.list_by_prefix("Run", f"{version.family}-")
    matches = (r for r in runs if (r.resource.spec["model"], r.resource.spec["why"]) == identity)
    return max(matches, key=lambda run: run.created_at, default=None)


def is_forced(catalog: Catalog, version: ModelVersion, targets: Sequence[str]) -> bool:
    """Whether someone has forced a version on any of these aliases (``@NAME``) or resources."""
    return any(
        event.action == FORCED
        and event.data["version"] == version.version
        and event.data["target"] in targets
        for event in catalog.events("ModelFamily", version.family)
    )


def tensor_use(catalog: Catalog, family: str, now: int) -> str:
    """Returns how clients have recently called a family under /v2; see ``layout_remarks``."""
    events = catalog.events("ModelFamily", family, since=now - TENSOR_USE_PERIOD)
    # "positional" sorts last, and is affected by more changes than "named".
    return max((str(e.data["order"]) for e in events if e.action == TENSOR_USE), default="")
