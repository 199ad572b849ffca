"""Selects the model families and monitors that a rule applies to."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase

from tondo.app.catalog.resources import Resource
from tondo.app.catalog.specs import RuleSpec


@dataclass(frozen=True, slots=True)
class FamilyScope:
    """The project and labels used to match a model family or monitor against rules.

    A family inherits labels from its project and its deployments.
    """

    project: str = ""
    labels: frozenset[tuple[str, str]] = frozenset()


def is_glob_pattern(name: str) -> bool:
    """Whether a name contains glob wildcards."""
    return not {"*", "?", "["}.isdisjoint(name)


def rule_applies_to(project: str, rule: RuleSpec, name: str, scope: FamilyScope) -> bool:
    """Whether a project's rule applies to the monitor or model family ``name``.

    Patterns match only within the rule's project, because its owners have no authority over other
    projects. A rule without a project applies to all projects.
    """
    is_in_scope = project in ("", scope.project) or not is_glob_pattern(rule.given)
    return is_in_scope and fnmatchcase(name, rule.given) and rule.labels.items() <= scope.labels


def family_scopes(resources: Iterable[Resource]) -> Mapping[str, FamilyScope]:
    """Returns each model family's project and labels. Unapplied families have no project."""
    labels_by_family = defaultdict[str, frozenset[tuple[str, str]]](frozenset)
    resources = list(resources)
    labels_by_project = {r.name: r.labels for r in resources if r.kind == "Project"}
    project_by_family = {r.name: r.project for r in resources if r.kind == "ModelFamily"}
    for resource in resources:
        if resource.kind in ("Deployment", "ModelFamily"):
            family = resource.spec["family"] if resource.kind == "Deployment" else resource.name
            merged_labels = {**labels_by_project.get(resource.project, {}), **resource.labels}
            labels_by_family[family] |= merged_labels.items()
    return {
        family: FamilyScope(project_by_family.get(family, ""), label_pairs)
        for family, label_pairs in labels_by_family.items()
    }
