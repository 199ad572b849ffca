"""The stored evidence about model versions: their checks, forced promotions and /v2 clients."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass
from typing import Any

import orjson

from tondo.app.catalog.resources import StoredResource
from tondo.app.catalog.specs import DeploymentSpec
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
Definition = Mapping[str, Any]
"""A model's definition, as a ModelFamily stores it. It is empty if none was applied."""


@dataclass(frozen=True, slots=True)
class VersionCheck:
    """The result of checking a version. Its messages may name segments, but quote no rows.

    Attributes:
        against: The version that it was compared with, if any.
        criteria: The ``criteria_digest`` of the model that judged it.
        is_applied: Whether those were the applied criteria at the time.
        rows: The ``rows_digest`` of the model whose rows it was judged on.
        problem_alone: Why the gates hold it even where it replaces nothing.
        problem: Why they hold it as the successor of ``against``.
        why: Why they let it pass.
        defect: A problem that only its training could see.
        has_rows: False if the applied model had no rows with the version's label.
        leaks: The leaks that its definitions prove.
        findings: Its other findings, without their texts.
    """

    against: int | None
    criteria: str
    is_applied: bool = True
    rows: str = ""
    problem_alone: str = ""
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

    def has_criteria_of(self, definition: Definition) -> bool:
        """Whether it used the gates and metrics of a definition, if there is one."""
        return criteria_digest(definition) in ("", self.criteria)

    def has_rows_of(self, definition: Definition) -> bool:
        """Whether it used the test rows of a definition, if there is one."""
        return rows_digest(definition) in ("", self.rows)

    def problem_against(self, predecessor: ModelVersion | None) -> str | None:
        """Returns why the gates hold the version, "" if they do not, or None if that is unknown."""
        if predecessor is not None and predecessor.version == self.against:
            return self.problem
        return self.problem_alone if self.problem_alone or predecessor is None else None


def without_texts(findings: Sequence[Finding]) -> list[FindingData]:
    """Returns the distinct findings for a ``VersionCheck``, since their texts may quote rows."""
    keys = dict.fromkeys((each.code, each.subject, each.severity) for each in findings)
    return [Finding(code, "", "", subject, severity).data() for code, subject, severity in keys]


def criteria_digest(definition: Definition) -> str:
    """Returns the digest of what decides about a model's versions, or "" without a definition."""
    parts = [*map(definition.get, _CRITERIA), definition.get("spine", {}).get("weight")]
    metrics = definition.get("metric"), *definition.get("metrics", ())
    return _digest(definition, parts, any(isinstance(each, Mapping) for each in metrics))


def rows_digest(definition: Definition, test_end: object = None) -> str:
    """Returns the digest of what selects the test rows. ``test_end`` is a run's own end of them."""
    parts = [*map(definition.get, ("spine", "split", "prepare")), test_end]
    return _digest(definition, parts, "prepare" in definition)


def _digest(definition: Definition, parts: list[Any], has_function: bool) -> str:
    if has_function:  # a function has no digest of its own
        parts = [*parts, definition.get("code")]
    text = orjson.dumps(parts, option=orjson.OPT_SORT_KEYS)
    return hashlib.sha256(text).hexdigest()[:16] if definition else ""


def applied_definition(catalog: Catalog, family: str) -> Definition:
    """Returns a family's applied definition."""
    stored = catalog.find("ModelFamily", family)
    return (stored.resource.spec.get("definition") if stored else None) or {}


def check_reason(version: int, against: int | None) -> str:
    """Returns the ``why`` of the run that checks a version, by which that run is found."""
    return f"{_CHECK_PREFIX}{version}" + (f" against version {against}" if against else "")


def is_check_run(run: StoredResource) -> bool:
    """Whether a run checks a version, instead of training one."""
    return str(run.resource.spec.get("why", "")).startswith(_CHECK_PREFIX)


def check_runs(catalog: Catalog, version: ModelVersion) -> list[StoredResource]:
    """Returns the runs that check a version, oldest first."""
    reason = check_reason(version.version, None)
    runs = [
        run
        for run in catalog.list_by_prefix("Run", f"{version.family}-", since=version.created_at)
        if run.resource.spec["model"] == version.family
        and f"{run.resource.spec['why']} ".startswith(f"{reason} ")
    ]
    return sorted(runs, key=lambda run: run.created_at)


def latest_check_run(
    catalog: Catalog, version: ModelVersion, predecessor: ModelVersion | None
) -> StoredResource | None:
    """Returns the newest run that checks a version as the successor of another."""
    reason = check_reason(version.version, predecessor.version if predecessor else None)
    runs = reversed(check_runs(catalog, version))
    return next((run for run in runs if run.resource.spec["why"] == reason), None)


def is_forced(catalog: Catalog, version: ModelVersion, targets: Sequence[str]) -> bool:
    """Whether someone has forced a version on any of these aliases (``@NAME``) or resources."""
    return any(
        event.data["version"] == version.version and event.data["target"] in targets
        for event in catalog.events("ModelFamily", version.family, action=FORCED)
    )


def tensor_use(catalog: Catalog, family: str, now: int) -> str:
    """Returns how clients have recently called a family under /v2; see ``layout_remarks``."""
    # "positional" sorts last, and is affected by more changes than "named".
    return max(_tensor_uses(catalog, family, now - TENSOR_USE_PERIOD), default="")


def record_tensor_use(catalog: Catalog, uses: Iterable[tuple[str, str]], now: int) -> None:
    """Keeps in each family's history, once a day, how clients call its served models under /v2."""
    if not (distinct_uses := {*uses}):
        return
    specs = (DeploymentSpec.model_validate(each.spec) for each in catalog.resources("Deployment"))
    families = {spec.served_name: spec.family for spec in specs}
    for model, use in distinct_uses:
        if (family := families.get(model)) and use not in _tensor_uses(catalog, family, now - DAY):
            catalog.note("ModelFamily", family, TENSOR_USE, "control", {"order": use})


def _tensor_uses(catalog: Catalog, family: str, since: int) -> set[str]:
    events = catalog.events("ModelFamily", family, since=since, action=TENSOR_USE)
    return {event.data["order"] for event in events}
