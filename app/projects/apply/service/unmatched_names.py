"""Detects unknown names in resource fields and conditions."""

from __future__ import annotations

import difflib
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import cached_property

from tondo.app.catalog.conditions import evaluate
from tondo.app.catalog.definitions import build_library
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.selecting import family_scopes
from tondo.app.catalog.served_models import (
    deployed_models,
    deployment_feature_plan,
    services_by_family,
)
from tondo.app.catalog.specs import ProjectSpec
from tondo.app.catalog.version_facts import (
    example_variables,
    referenced_metrics,
    threshold_warnings,
)
from tondo.app.catalog.visibility import Visibility
from tondo.app.errors import BadInput, DefinitionError
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.projects.apply.service.loading.chain_conditions import check_chain
from tondo.app.projects.apply.service.loading.source_lines import location_prefix
from tondo.features.definitions.sources import Source
from tondo.features.findings import Finding
from tondo.features.values.naming import did_you_mean, short_name
from tondo.training.definition.kinds import OUTPUT_KINDS
from tondo.training.definition.metric_names import is_ranking_metric
from tondo.training.gallery import read_reference

FieldPath = tuple[str | int, ...]
_CHECKED_KINDS = ("Chain", "Deployment", "Experiment", "Project", "Quota", "Rule", "Schedule")
_FRAMEWORKS = ("xgboost", "lightgbm", "torch", "text", "language", "onnx", "python")
_STANDARD_METRICS = sorted({metric for kind in OUTPUT_KINDS.values() for metric in kind.metrics})


def unmatched_name_warnings(
    platform: MetadataAndLake, resources: Sequence[Resource]
) -> list[Finding]:
    """Returns a warning, with its location, for each name that matches nothing.

    These are not errors, since the target may be added later. Raises DefinitionError for impossible
    conditions.
    """
    candidates = [
        each for each in resources if each.kind in _CHECKED_KINDS and _has_references(each)
    ]
    if not candidates:
        return []
    with platform.catalog() as catalog, platform.gallery() as registry:
        current_resources, trained_families = catalog.resources(), set(registry.families())
    visibility = Visibility(platform.identity, current_resources)
    merged_resources = {
        each.address: each
        for each in (*filter(visibility.is_visible, current_resources), *resources)
    }
    tables = platform.tables() if visibility.is_complete else None
    checker = _NameChecker(
        [*merged_resources.values()],
        trained_families if visibility.is_complete else (),
        bool(trained_families),
        tables,
    )
    lines: list[Finding] = []
    for resource in candidates:
        if resource.kind == "Chain":
            lines += check_chain(resource, checker.fields)
        for field, problem in checker.find_problems(resource):
            prefix = location_prefix(resource, "spec", *field)
            lines.append(problem.about(resource.address, f"{prefix}{resource.address}: "))
    return lines


def _has_references(resource: Resource) -> bool:
    """Checks whether a resource contains references that require a catalog lookup."""
    spec = resource.spec
    if resource.kind == "Project":
        return bool(spec.get("shared")) or _has_retention(resource)
    if resource.kind == "Deployment":
        return not 0 <= ((spec.get("fallback") or {}).get("constant") or 0) <= 1
    if resource.kind == "Rule":
        return bool(spec.get("labels") or spec.get("only_if"))
    return resource.kind != "Schedule" or bool(spec.get("upstream"))


def _family_metrics(family: Resource) -> Sequence[str]:
    """Returns a family's standard metrics. Only multi-output specs state their output kind."""
    if family.spec.get("answer") in OUTPUT_KINDS.keys() - {"values"}:  # whose first may differ
        return OUTPUT_KINDS[family.spec["answer"]].metrics
    if is_ranking_metric(family.spec.get("metric", "")):
        return (*OUTPUT_KINDS["ranking"].metrics, *OUTPUT_KINDS["retrieval"].metrics)
    kinds = (kind for kind in OUTPUT_KINDS.values() if family.spec.get("metric") in kind.metrics)
    return next((kind.metrics for kind in kinds), _STANDARD_METRICS)


def _has_retention(project: Resource) -> bool:
    default = ProjectSpec().retention
    return bool(project.spec.get("retention", default) != default)


@dataclass(frozen=True)
class _NameChecker:
    """Validates references against the resources visible to the caller.

    ``tables`` is None if the caller may not be able to see every table.
    """

    resources: Sequence[Resource]
    trained: Collection[str]
    has_versions: bool
    tables: Collection[str] | None

    @cached_property
    def families(self) -> set[str]:
        return {*self.trained, *self._names_of_kind("ModelFamily")}

    @cached_property
    def custom_metrics(self) -> set[str]:
        """The names of the metrics that the models define themselves."""
        families = (each for each in self.resources if each.kind == "ModelFamily")
        return {
            metric["name"]
            for definition in (each.spec.get("definition") or {} for each in families)
            for metric in (definition.get("metric"), *definition.get("metrics", ()))
            if isinstance(metric, dict)
        }

    @cached_property
    def fields(self) -> dict[str, dict[str, str]]:
        """The entity key and request field types per deployed model, where resolvable."""
        fields = {}
        with suppress(DefinitionError):  # definitions may need others that the caller cannot see
            library, services = build_library(self.resources), services_by_family(self.resources)
            for model, (_, spec) in deployed_models(self.resources).items():
                if (plan := deployment_feature_plan(services, library, spec)) is not None:
                    fields[model] = {**plan.request_columns, **plan.key_columns}
        return fields

    def find_problems(self, resource: Resource) -> Iterator[tuple[FieldPath, Finding]]:
        """Yields a field path and a warning for each unknown name in a resource."""
        checks = {
            "Deployment": self._check_deployment,
            "Experiment": self._check_experiment,
            "Project": self._check_project,
            "Quota": self._check_quota,
            "Rule": self._check_rule,
            "Schedule": self._check_schedule,
        }
        if resource.kind in checks:
            yield from checks[resource.kind](resource)

    def _names_of_kind(self, kind: str) -> list[str]:
        return [each.name for each in self.resources if each.kind == kind]

    def _check_deployment(self, deployment: Resource) -> Iterator[tuple[FieldPath, Finding]]:
        """Warns if a probability model's fallback constant is outside [0, 1]."""
        family, constant = deployment.spec["family"], deployment.spec["fallback"]["constant"]
        specs = (each.spec for each in self.resources if each.address == f"ModelFamily/{family}")
        if any(spec.get("metric") in OUTPUT_KINDS["probability"].metrics for spec in specs):
            yield (
                ("fallback",),
                Finding(
                    "suspicious-value",
                    f"{family} predicts probabilities, but its fallback is {constant:g}.",
                ),
            )

    def _check_project(self, project: Resource) -> Iterator[tuple[FieldPath, Finding]]:
        members = (each for each in self.resources if each.project == project.name)
        names = {short_name(each.name) for each in members}
        for pattern in project.spec.get("shared", ()):
            if not any(fnmatchcase(name, pattern) for name in names):
                hint = did_you_mean(pattern, names, "names")
                yield (
                    ("shared",),
                    Finding(
                        "unknown-name", f"shared pattern {pattern!r} matches no resource", hint
                    ),
                )
        if _has_retention(project):
            hint = "Use keep_predictions for prediction logs, and keep= in sources."
            yield ("retention",), Finding("ignored-option", "retention has no effect", hint)

    def _check_quota(self, quota: Resource) -> Iterator[tuple[FieldPath, Finding]]:
        pattern, projects = quota.spec["given"], self._names_of_kind("Project")
        if pattern != "*" and not any(fnmatchcase(name, pattern) for name in projects):
            hint = did_you_mean(pattern, projects, "projects")
            yield ("given",), Finding("unknown-name", f"{pattern!r} matches no project yet", hint)

    def _check_schedule(self, schedule: Resource) -> Iterator[tuple[FieldPath, Finding]]:
        for family, _ in map(read_reference, schedule.spec["upstream"]):
            if family not in self.families:
                hint = did_you_mean(family, self.families, "models")
                yield (
                    ("upstream",),
                    Finding("unknown-name", f"upstream model {family!r} not found", hint),
                )

    def _check_rule(self, rule: Resource) -> Iterator[tuple[FieldPath, Finding]]:
        labels = set(rule.spec["labels"].items())
        scopes = family_scopes(self.resources).values()
        if labels and not any(labels <= scope.labels for scope in scopes):
            all_labels = {f"{key}={value}" for scope in scopes for key, value in scope.labels}
            selector = ", ".join(sorted(f"{key}={value}" for key, value in labels))
            hint = did_you_mean(selector, all_labels, "labels")
            yield (
                ("labels",),
                Finding(
                    "unknown-name",
                    f"no model has the labels {selector}, so the rule never fires",
                    hint,
                ),
            )
        if condition := rule.spec["only_if"]:
            yield from ((("only_if",), problem) for problem in self._check_condition(condition))
            yield from ((("only_if",), problem) for problem in self._check_metrics(rule))

    def _check_metrics(self, rule: Resource) -> Iterator[Finding]:
        """Warns about standard metrics that do not apply to any model the rule matches."""
        pattern = rule.spec["given"]
        families = (r for r in self.resources if fnmatchcase(r.address, f"ModelFamily/{pattern}"))
        metrics = sorted({metric for family in families for metric in _family_metrics(family)})
        for name in (
            sorted(referenced_metrics(rule.spec["only_if"]) & {*_STANDARD_METRICS})
            if metrics
            else ()
        ):
            if name not in metrics:
                yield Finding(
                    "unknown-name",
                    f"model {pattern} is evaluated with {', '.join(metrics)}, not {name}.",
                )

    def _check_condition(self, condition: str) -> Iterator[Finding]:
        values = {"family": self.families, "framework": _FRAMEWORKS}
        values["owner"] = {each.owner for each in self.resources}
        choices = values | {f"champion.{name}": options for name, options in values.items()}
        try:
            evaluate(condition, example_variables(), choices)
        except BadInput as error:
            yield Finding("unknown-name", error.what, error.hint)
        yield from threshold_warnings(condition)
        # Once there are versions, their metrics are checked. Models may add metrics of their own.
        for name in (
            ()
            if self.has_versions
            else sorted(referenced_metrics(condition) - {*_STANDARD_METRICS, *self.custom_metrics})
        ):
            if matches := difflib.get_close_matches(
                name.lower(), _STANDARD_METRICS, n=1, cutoff=0.65
            ):
                yield Finding(
                    "unknown-name",
                    f"no version has the metric {name!r} yet",
                    f"Did you mean {matches[0]}?",
                )

    def _check_experiment(self, experiment: Resource) -> Iterator[tuple[FieldPath, Finding]]:
        model, deployments = experiment.spec["model"], deployed_models(self.resources)
        if model not in deployments:
            hint = did_you_mean(model, deployments, "models")
            yield ("model",), Finding("unknown-name", f"no deployment serves {model!r}", hint)
        definitions = (each.definition for each in self.resources if each.kind == "Source")
        sources = [each for each in definitions if isinstance(each, Source)]
        tables = {*(source.table for source in sources), *(self.tables or ())}
        for index, metric in enumerate(experiment.spec["metrics"]):
            table = metric["table"]
            if table and table not in tables and self.tables is not None:
                hint = did_you_mean(table, tables, "tables")
                yield (
                    ("metrics", index, "table"),
                    Finding("unknown-name", f"table {table!r} not found", hint),
                )
            schemas = [source.schema for source in sources if source.table == table]
            columns = {name for schema in schemas for name in schema or ()}
            for field in ("column", "time") if schemas and all(schemas) else ():
                if metric[field] and metric[field] not in columns:
                    hint = did_you_mean(metric[field], columns, "columns")
                    message = f"column {metric[field]!r} not found in any source for table {table}"
                    yield ("metrics", index, field), Finding("unknown-name", message, hint)
