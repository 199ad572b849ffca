"""Chooses the projects of a key that an operator creates without naming any."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from fnmatch import fnmatchcase

from tondo.app.catalog.namespaces import strip_project_prefix
from tondo.app.catalog.ownership import SERVED_KINDS, served_subjects
from tondo.app.catalog.selecting import is_glob_pattern
from tondo.app.catalog.store import Catalog
from tondo.app.errors import BadInput
from tondo.serving.web.access import FOLLOW_KIND

Subjects = Mapping[str, Collection[str]]
"""For each project, the ``KIND/NAME`` of everything that a key's pattern can match."""


def subjects_by_project(catalog: Catalog) -> Subjects:
    """Returns what keys can reach in each project, including models that are not deployed yet."""
    subjects = {each.name: set[str]() for each in catalog.resources("Project")}
    for resource in catalog.resources(*SERVED_KINDS, "ModelFamily"):
        if resource.project:
            names = subjects.setdefault(resource.project, set())
            names.update(served_subjects(resource))
            if resource.kind == "ModelFamily":
                names.add(f"models/{resource.name}")
            elif resource.kind in ("Deployment", "Chain"):
                names.add(f"{FOLLOW_KIND}/{resource.name}")
    return subjects


def choose_projects(subjects: Subjects, current: str, patterns: Sequence[str]) -> list[str]:
    """Returns the projects that a key is evidently meant for. Raises BadInput if that is unclear.

    A pattern means the current project if it matches there, and else the one in which it matches.
    Without a match or a pattern, a key is for the current project, or the only one.
    """
    projects = set[str]()
    for pattern in patterns:
        matching = [name for name, each in subjects.items() if _matches(each, pattern)]
        if current in matching or _stored_forms(subjects, current, pattern):
            projects.add(current)
        elif len(matching) > 1:
            raise unclear_project_error(f"{pattern!r} matches in several projects", matching)
        else:
            projects.update(matching)
    if len(projects) > 1 and any(map(is_glob_pattern, patterns)):  # it would apply in all of them
        raise unclear_project_error("the patterns match in several projects", projects)
    if projects or current:
        return sorted(projects) or [current]
    if len(subjects) != 1:
        reason = "there are several projects" if subjects else "there is no project yet"
        raise unclear_project_error(reason, subjects)
    return [*subjects]


def resolve_patterns(subjects: Subjects, project: str, patterns: Sequence[str]) -> list[str]:
    """Writes a project's own names as they are stored: ``models/fraud`` as ``models/bob.fraud``."""
    return [
        stored
        for pattern in patterns
        for stored in _stored_forms(subjects, project, pattern) or [pattern]
    ]


def unclear_project_error(reason: str, projects: Iterable[str]) -> BadInput:
    """Returns the error for a key that could be meant for any of these projects."""
    return BadInput(
        f"cannot tell which project the key is for: {reason}",
        f"Add --project {min(projects, default='NAME')} (projects in Python and over HTTP), or "
        "--all-projects (all_projects) for a key that reaches every present and future project.",
    )


def _matches(subjects: Iterable[str], pattern: str) -> bool:
    return any(fnmatchcase(subject, pattern) for subject in subjects)


def _stored_forms(subjects: Subjects, project: str, pattern: str) -> list[str]:
    """Returns the pattern with the project's prefix, if only that makes it match there."""
    own_subjects = subjects.get(project, ())
    if _matches(own_subjects, pattern):
        return []
    forms, name_pattern = set[str](), pattern.partition("/")[2]
    for kind, _, name in (subject.partition("/") for subject in own_subjects):
        short_name = strip_project_prefix(project, name)
        if fnmatchcase(f"{kind}/{short_name}", pattern):
            forms.add(f"{kind}/{name.removesuffix(short_name)}{name_pattern}")
    return sorted(forms)
