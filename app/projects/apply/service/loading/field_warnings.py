"""Warns about YAML field values that are valid but probably unintended."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from difflib import get_close_matches
from pathlib import Path
from typing import Any

from tondo.app.catalog.bare_numbers import bare_number_warnings
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.specs import SPEC_TYPES, readable_spec
from tondo.app.catalog.validation import FieldPath, find_suspicious_values
from tondo.app.catalog.yaml_locations import YamlDocument, read_documents
from tondo.app.projects.apply.service.loading.source_lines import YAML_SUFFIXES
from tondo.features.findings import Finding

_BLANK_FIELD_EFFECTS = {
    "only_if": "the rule has no condition",
    "dry_run": "the rule's actions are executed",
    "rollout": "a new version gets all traffic immediately",
}
_LONG_DURATION_FIELDS = frozenset({"budget_window", "cool_down", "retention", "window", "within"})
"""Duration fields where users may write ``6m`` to mean months rather than minutes."""
_CRON_FIELD_SIZES = (60, 24, 31, 12, 7)
_FIELD_DEPENDENCIES: Mapping[tuple[str, str], tuple[str, Callable[[Mapping[str, Any]], object]]] = {
    ("Rule", "alias"): ("then: promote", lambda spec: spec["then"] == "promote"),
    ("Rule", "timezone"): ("cron", lambda spec: spec["cron"]),
    ("Schedule", "timezone"): ("cron", lambda spec: spec["cron"]),
    ("Schedule", "missed"): ("cron", lambda spec: spec["cron"]),
    ("Schedule", "cool_down"): ("new_data or upstream", lambda s: s["new_data"] or s["upstream"]),
}
"""Fields that are ignored unless another field is set."""


def field_warnings(resources: Sequence[Resource]) -> Iterator[Finding]:
    """Yields warnings about suspicious fields, by rereading the resources' YAML files."""
    resources_by_origin = {(each.origin, each.address): each for each in resources}
    for project in (each for each in resources if each.kind == "Project" and each.origin):
        # The origin of a whole project is its directory, not the file that describes it.
        files = Path(project.origin).glob("*")
        resources_by_origin |= {(str(file), project.address): project for file in files}
    for file in sorted(
        {origin for origin, _ in resources_by_origin if origin.lower().endswith(YAML_SUFFIXES)}
    ):
        if not Path(file).is_file():  # a project's directory can have any name
            continue
        for document in read_documents(Path(file).read_text(encoding="utf-8"), file):
            resource = resources_by_origin.get((file, document.address))
            for path, problem in _find_problems(document, resource) if resource else ():
                field = ".".join(map(str, path))
                place = document.place("spec", *path)
                yield problem.about(document.address, f"{place}: {document.address}: {field} ")


def _find_problems(
    document: YamlDocument, resource: Resource
) -> Iterator[tuple[FieldPath, Finding]]:
    spec = document.data.get("spec") or {}
    for path, raw_value, parsed_value in find_suspicious_values(spec, resource.spec):
        if raw_value is not None:
            yield (
                path,
                Finding(
                    "suspicious-value",
                    f"is {str(raw_value).lower()}, which is read as {parsed_value:g}",
                    "Use a number.",
                ),
            )
        elif parsed_value is not None or document.is_blank("spec", *path):
            effect = _blank_field_effect(resource, path)
            yield (
                path,
                Finding(
                    "suspicious-value",
                    f"is blank, so {effect}",
                    "Set a value, or remove the field.",
                ),
            )
    if spec.get("only_if") == "" and spec.keys() < resource.spec.keys():  # exports have all fields
        yield (
            ("only_if",),
            Finding(
                "suspicious-value",
                f"is blank, so {_BLANK_FIELD_EFFECTS['only_if']}",
                "Remove the field.",
            ),
        )
    yield from _find_ambiguous_durations(spec)
    yield from _find_misread_texts(spec)
    yield from _find_ineffective_limits(resource)
    yield from bare_number_warnings(spec, readable_spec(resource.kind, resource.spec))
    for (kind, name), (dependency, has_effect) in _FIELD_DEPENDENCIES.items():
        if kind == resource.kind and not has_effect(resource.spec):
            is_default = resource.spec[name] == SPEC_TYPES[kind].model_fields[name].default
            if not is_default:
                yield (name,), Finding("ignored-option", f"has no effect without {dependency}.")


def _find_misread_texts(spec: Mapping[str, Any]) -> Iterator[tuple[FieldPath, Finding]]:
    if match := re.fullmatch(r"(\d+) ?m", str(spec.get("deadline"))):
        yield (
            ("deadline",),
            Finding(
                "suspicious-value", "is read as minutes", f"Specify {match[1]}min or {match[1]}ms."
            ),
        )
    for name in ("alias", "version"):
        alias = str(spec.get(name)).removeprefix("@")
        if alias != "champion" and get_close_matches(alias.lower(), ["champion"], cutoff=0.87):
            yield (
                (name,),
                Finding("unknown-name", f"refers to alias {alias!r}", "Did you mean champion?"),
            )
    for part, size in zip(str(spec.get("cron")).split(), _CRON_FIELD_SIZES, strict=False):
        if (step := re.fullmatch(r"\*/(\d+)", part)) and int(step[1]) > size:
            yield (
                ("cron",),
                Finding("suspicious-value", f"step {part} is out of range and acts like */{size}."),
            )


def _find_ineffective_limits(resource: Resource) -> Iterator[tuple[FieldPath, Finding]]:
    steps = (resource.spec.get("rollout") or {}).get("steps")
    if steps and steps[0] < 1 and steps[-1] <= 1:
        yield (
            ("rollout", "steps"),
            Finding(
                "suspicious-value", f"are percentages, so the last step is only {steps[-1]:g}%."
            ),
        )
    if resource.kind == "Monitor" and not resource.spec["window"]:
        yield (
            ("window",),
            Finding(
                "suspicious-value",
                "is 0, so the monitor has no rows to check",
                "Use a value such as 30d.",
            ),
        )
    if resource.kind == "Monitor" and not resource.spec["columns"]:
        yield (
            ("columns",),
            Finding(
                "suspicious-value", "is empty, so no columns are monitored", "Remove the field."
            ),
        )
    if resource.kind == "Rule" and not resource.spec["budget"]:
        yield ("budget",), Finding("suspicious-value", "is 0, so the rule never acts.")


def _find_ambiguous_durations(
    value: Any, path: FieldPath = ()
) -> Iterator[tuple[FieldPath, Finding]]:
    if isinstance(value, dict | list):
        for key, item in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _find_ambiguous_durations(item, (*path, key))
    elif path[-1] in _LONG_DURATION_FIELDS and (match := re.fullmatch(r"(\d+) ?m", str(value))):
        yield (
            path,
            Finding(
                "suspicious-value",
                "is read as minutes",
                f"Use {match[1]}min, or {30 * int(match[1])}d for months.",
            ),
        )


def _blank_field_effect(resource: Resource, path: FieldPath) -> str:
    if path[0] in _BLANK_FIELD_EFFECTS and len(path) == 1:
        return _BLANK_FIELD_EFFECTS[str(path[0])]
    default: Any = readable_spec(resource.kind, resource.spec)
    for part in path:
        default = default.get(str(part)) if isinstance(default, dict) else default[part]
    is_printable = isinstance(default, str | int | float) and default != ""
    return (
        f"it defaults to {json.dumps(default, ensure_ascii=False)}"
        if is_printable
        else "it has no effect"
    )
