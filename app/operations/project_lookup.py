"""The projects that a request is about, by the arguments in its path."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache

from tondo.app.catalog.kinds import kind_of
from tondo.app.catalog.names import VIEW
from tondo.app.catalog.resources import Resource
from tondo.app.installation.audit_log.record import MLFLOW
from tondo.app.installation.compose import Platform
from tondo.app.installation.run_lookup import stored_run
from tondo.training.gallery import read_reference

Subject = Callable[[Platform, Mapping[str, str]], str]


def projects_of(platform: Platform, path: Mapping[str, str]) -> frozenset[str]:
    """The projects of all that a path names. Raises NotFound for what does not exist."""
    return frozenset(SUBJECTS[name](platform, path) for name in path if name in SUBJECTS)


def subject_of(path: Mapping[str, str]) -> tuple[str, str]:
    """The kind and the name of what a path refers to, for error messages."""
    if "kind" in path:
        return kind_of(path["kind"]), path["name"]
    arguments = [name for name in path if name in SUBJECTS]
    nouns = (_NOUNS.get(name, name.capitalize()) for name in arguments)
    return next(nouns, ""), '" or "'.join(dict.fromkeys(path[name] for name in arguments))


def families_in(platform: Platform) -> Mapping[str, str]:
    """The project of each model family."""
    with platform.catalog() as catalog:
        return {each.name: each.project for each in catalog.resources("ModelFamily")}


def homes_in(platform: Platform) -> Callable[[str], str]:
    """Finds the project of a subject of the audit; "" for one that is gone."""

    @cache
    def home(subject: str) -> str:
        kind, _, name = subject.partition("/")
        if kind == MLFLOW:
            return name.partition("/")[0]
        with platform.catalog() as catalog:
            stored = catalog.find(kind, name)
        if stored is None:
            return family_home(platform, subject.partition("@")[0].partition(":")[0])
        return _home(platform, stored.resource)

    return home


def family_home(platform: Platform, family: str) -> str:
    """The project of a model family; "" for one that was never applied."""
    with platform.catalog() as catalog:
        stored = catalog.find("ModelFamily", family)
    return "" if stored is None else stored.resource.project


def home_of(resource: Resource, families: Mapping[str, str]) -> str:
    """The project of a resource; that of a run is its model's, if the platform trained it."""
    if resource.kind == "Run":
        return resource.project or families.get(resource.spec["model"], "")
    return resource.name if resource.kind == "Project" else resource.project


def _home(platform: Platform, resource: Resource) -> str:
    """The project of a resource, for which few others need to be read."""
    model = resource.spec["model"] if resource.kind == "Run" else ""
    return home_of(resource, {model: family_home(platform, model)} if model else {})


def _of(kind: str, argument: str) -> Subject:
    return lambda platform, path: _resource(platform, kind, path[argument])


def _resource(platform: Platform, kind: str, name: str) -> str:
    """The project of a resource, or that of a deleted one, which can be brought back."""
    with platform.catalog() as catalog:
        stored, events = catalog.find(kind, name), catalog.events(kind, name)
        was = events[-1].was if events else None
        resource = was if stored is None and was is not None else catalog.get(kind, name).resource
    return _home(platform, resource)


def _view(platform: Platform, name: str) -> str:
    """Both kinds of view share one namespace."""
    with platform.catalog() as catalog:
        has_source = catalog.find("RequestView", name) is None
    return _resource(platform, "FeatureView" if has_source else "RequestView", name)


def _family(argument: str) -> Subject:
    """The project of a model's family; one that was never applied belongs to none."""
    return lambda platform, path: family_home(platform, read_reference(path[argument])[0])


def called(platform: Platform, path: Mapping[str, str]) -> dict[str, str]:
    """The stored names of what a path names."""
    kinds = _KINDS if "kind" not in path else {**_KINDS, "name": kind_of(path["kind"])}
    named = {name: kind for name, kind in kinds.items() if name in path}
    return {
        name: platform.called(kind, path[name].replace(SLASH, "/")) for name, kind in named.items()
    }


SLASH = "%2F"
"""Stands in paths of the API for the slash of ``project/name``, so it is encoded twice."""
_KINDS: Mapping[str, str] = {
    "deployment": "Deployment",
    "experiment": "Experiment",
    "family": "ModelFamily",
    "monitor": "Monitor",
    "schedule": "Schedule",
    "service": "FeatureService",
    "source": "Source",
    "view": VIEW,
}
"""What the arguments of paths name, if it belongs to a project."""

_NOUNS = {"family": "Model", "other": "Model", "reference": "Model", "service": "Feature service"}

SUBJECTS: Mapping[str, Subject] = {
    "deployment": _of("Deployment", "deployment"),
    "experiment": _of("Experiment", "experiment"),
    "family": _family("family"),
    "monitor": _of("Monitor", "monitor"),
    "name": lambda platform, path: _resource(platform, kind_of(path["kind"]), path["name"]),
    "other": _family("other"),
    "reference": _family("reference"),
    "run": lambda platform, path: _home(platform, stored_run(platform, path["run"]).resource),
    "schedule": _of("Schedule", "schedule"),
    "service": _of("FeatureService", "service"),
    "source": _of("Source", "source"),
    "view": lambda platform, path: _view(platform, path["view"]),
}
"""Each argument of a path that names something in a project."""
