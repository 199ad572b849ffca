"""Which model families and monitors a rule is about."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase

from tondo.app.catalog.resources import Resource
from tondo.app.catalog.specs import RuleSpec


@dataclass(frozen=True, slots=True)
class Home:
    """The project of a model family or monitor, and the family's labels.

    These are the labels of the family's project and of its deployments.
    """

    project: str = ""
    labels: frozenset[tuple[str, str]] = frozenset()


def is_pattern(name: str) -> bool:
    """Whether a name stands for all that match it."""
    return not {"*", "?", "["}.isdisjoint(name)


def selects(project: str, rule: RuleSpec, name: str, home: Home) -> bool:
    """Whether the rule of a project is about the monitor or family of that name.

    A pattern stays within the project, because its owners decide on nothing else. A rule that
    belongs to no project is about all.
    """
    is_near = project in ("", home.project) or not is_pattern(rule.given)
    return is_near and fnmatchcase(name, rule.given) and rule.labels.items() <= home.labels


def homes_of(resources: Iterable[Resource]) -> Mapping[str, Home]:
    """The home of each model family. One that was never applied belongs to no project."""
    labels = defaultdict[str, frozenset[tuple[str, str]]](frozenset)
    resources = list(resources)
    projects = {r.name: r.labels for r in resources if r.kind == "Project"}
    families = {r.name: r.project for r in resources if r.kind == "ModelFamily"}
    for resource in resources:
        if resource.kind in ("Deployment", "ModelFamily"):
            family = resource.spec["family"] if resource.kind == "Deployment" else resource.name
            whole = {**projects.get(resource.project, {}), **resource.labels}
            labels[family] |= whole.items()
    return {family: Home(families.get(family, ""), pairs) for family, pairs in labels.items()}
