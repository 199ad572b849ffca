"""Finds definitions and models that a project's code creates but does not export."""

from __future__ import annotations

import inspect
import operator
from collections.abc import Iterator, Sequence
from pathlib import Path
from types import ModuleType
from typing import Any

from tondo.app.projects.apply.service.loading.unapplied import (
    MODEL_FAMILY_KIND,
    MOVE_MODEL_HINT,
    UnappliedResource,
)
from tondo.features.definitions.creations import Creation
from tondo.features.definitions.fingerprint import strip_metadata
from tondo.features.definitions.serial import to_data
from tondo.features.definitions.views import Definition
from tondo.features.findings import Finding
from tondo.features.system.project_folders import DEFINITIONS_FILE, is_project

_ASSIGN_HINT = "Assign the definition to its own variable, or append it to a flat list"


def is_in_project(creation: Creation, directory: Path) -> bool:
    """Checks whether an object was created by this project, not a library or nested project."""
    file = creation.file
    if not file.is_relative_to(directory) or "site-packages" in file.relative_to(directory).parts:
        return False
    return not any(is_project(each) for each in file.parents if directory in each.parents)


def unapplied_candidates(
    creations: Sequence[Creation], main_file: Path | None
) -> Iterator[UnappliedResource]:
    """Yields the definitions and models that require a warning unless they are applied.

    Templates and spine sources are excluded. ``main_file`` is the project's main definitions file.
    """
    templates = [c.original for c in creations if not (c.is_internal or c.is_original_bound)]
    spines = [c.definition.spine.table for c in creations if _is_model(c.definition)]
    used_ids = {id(creation) for creation in (*templates, *spines)}
    for creation in creations:
        definition = creation.definition
        if creation.is_internal or id(definition) in used_ids:
            continue
        if _is_model(definition):
            yield UnappliedResource(
                creation.file, creation.line, MODEL_FAMILY_KIND, definition.family, MOVE_MODEL_HINT
            )
        else:
            suffix = (
                "."
                if creation.file == main_file
                else f", and import that variable in {DEFINITIONS_FILE}."
            )
            kind = type(definition).__name__
            yield UnappliedResource(
                creation.file, creation.line, kind, definition.name, _ASSIGN_HINT + suffix
            )


def override_warnings(
    creations: Sequence[Creation], definitions: Sequence[Definition]
) -> Iterator[Finding]:
    """Yields a warning for each creation overridden by one of the applied ``definitions``."""
    applied_by_address = {f"{type(each).__name__}/{each.name}": each for each in definitions}
    copied_ids = {id(creation.original) for creation in creations}
    effective_creations: dict[str, Creation] = {}
    overridden_creations: dict[str, Creation] = {}
    for creation in creations:
        definition = creation.definition
        if _is_model(definition):
            continue
        address = f"{type(definition).__name__}/{definition.name}"
        if (applied := applied_by_address.get(address)) is None:
            continue
        if applied is definition or _without_metadata(applied) == _without_metadata(definition):
            effective_creations.setdefault(address, creation)
        elif not creation.is_internal and id(definition) not in copied_ids:
            overridden_creations.setdefault(address, creation)
    for address, overridden_creation in overridden_creations.items():
        yield Finding(
            "defined-twice",
            f"{overridden_creation.file}:{overridden_creation.line}: {address} is defined "
            "again "
            f"{_describe_location(effective_creations.get(address), overridden_creation)}; "
            "only the latter is applied",
            "Remove or rename one of them.",
            subject=address,
            severity="error",
        )


def _without_metadata(definition: Definition) -> Any:
    return strip_metadata(to_data(definition))


def _describe_location(effective_creation: Creation | None, overridden_creation: Creation) -> str:
    if effective_creation is None:
        return "outside the project"
    return (
        f"in line {effective_creation.line}"
        if effective_creation.file == overridden_creation.file
        else f"in {effective_creation.file}:{effective_creation.line}"
    )


def unused_generator_warnings(file: Path, module: ModuleType) -> Iterator[Finding]:
    """Yields a warning for each unconsumed iterator, whose definitions were never created."""
    for name, value in vars(module).items():
        if _is_unconsumed(value):
            yield Finding(
                "not-applied",
                f"{file}: {name} is an iterator that is never consumed, so its definitions "
                "are not applied",
                "Wrap it in list().",
                subject=file.name,
            )


def _is_unconsumed(value: Any) -> bool:
    if isinstance(value, map):  # inspect its inputs to avoid calling the mapped function
        inputs = value.__reduce__()[1][1:]
        return all(operator.length_hint(each) for each in inputs)
    return inspect.isgenerator(value) and inspect.getgeneratorstate(value) == inspect.GEN_CREATED


def _is_model(value: Any) -> bool:
    return not isinstance(value, Definition)
