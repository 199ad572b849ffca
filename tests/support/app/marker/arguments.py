"""Generates the arguments of any route or tool from its JSON schema."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from jsonschema import Draft202012Validator

from tests.support.app.marker.world import GUEST, SERVED, VAULT, World, prompt
from tondo import features as f
from tondo.app.catalog.documents import to_resource_document
from tondo.app.catalog.resources import DEFINITIONS, StoredResource
from tondo.app.times import format_time
from tondo.features.definitions.serial import to_data
from tondo.features.durations import DAY
from tondo.features.online.view_ids import view_id

Schema = Mapping[str, Any]
Values = Mapping[str, list[Any]]
"""The values to try for each name of a parameter or field."""
UPLOAD = "0" * 32
"""Stands for the id of a file of keys and times, which each caller uploads for itself."""
FOLLOWER = "f" * 32
"""Stands for the id and the name of the caller's own follower."""
_NAMES = {
    VAULT: (["pay", "pay_copy"], ["payroll", "retired"], ["attrition"]),
    GUEST: (["visits"], ["visiting", "relay"], ["mixed", "relayed"]),
}
_PLAIN_VALUES = {"integer": [1], "number": [1], "boolean": [True], "object": [{}], "array": [[]]}


def values_of(world: World, project: str, work: list[str]) -> Values:
    """Returns the names of a project's things. ``work`` has the ids of its files and results."""
    (sources, views, services), ids = _NAMES[project], world.ids[project]
    family, now = f"{project}.m", world.platform.clock.now()
    models = [name for name in SERVED if name.startswith(project)]
    views, tables = [*views, *ids.get("pinned", ())], [f"lake.{name}" for name in sources]
    tables += [f"{tables[0]}_dead_letters", f"lake.predictions_{project}_m", "lake.scores"]
    selections = [*services, *(f"{view}:*" for view in views), f"{project}/{views[0]}:*"]
    library = world.platform.library()
    with world.platform.catalog() as catalog:
        resources = [each for each in catalog.resources() if each.project == project]
    definitions = [each for each in resources if each.kind in DEFINITIONS]
    documents = [to_resource_document(StoredResource(each, 0, 0, 0, 0)) for each in definitions]
    source, view = library.source(sources[0]), library.view(views[0])
    columns = ["salary"] if project == VAULT else ["left"]
    names = {
        ("source",): sources,
        ("view",): [*views, view_id(view), view_id(library.view("payroll"))],
        ("service",): services,
        ("features",): [*selections, "", "copy"],
        ("family",): [family],
        ("reference", "other"): [f"{family}:1"],
        ("others",): [[f"{family}:1"]],
        ("model",): [*models, family],
        ("deployment", "request"): models,
        ("deployments",): [[name] for name in models],
        ("monitor",): [f"{project}-watch"],
        ("experiment",): [f"{project}-trial"],
        ("schedule",): [f"{project}-weekly"],
        ("adapter", "key", "erasure", "log"): [f"{project}-unused"],
        ("run",): ids["runs"],
        ("id",): [*ids["sets"], *models],
        ("digest",): ids["digests"],
        ("digests",): [ids["digests"]],
        ("table",): tables,
        ("into",): ["lake.scores"],
        ("project",): [project],
        ("job",): [f"{project}-job", f"{project}-job@{project}"],
        ("prompt",): [f"{project}%2Fnote", {"id": f"{project}/note", "variables": {"who": "e1"}}],
        ("file", "work"): [*work, UPLOAD],
        ("of",): [views[0], f"feature/{views[0]}:*", *sources, *services, family],
        ("resource",): [f"Deployment/{models[0]}"],
        ("kind",): sorted({each.kind for each in resources} | {"Run"}),
        ("name",): [FOLLOWER],
        ("kind/name",): [each.address for each in resources] + [f"Run/{r}" for r in ids["runs"]],
        ("label",): [f"{sources[0]}:{column}" for column in columns],
        ("labelDefinition",): [
            to_data(
                f.Label(
                    source, f.last(f.col(columns[0])), within=f.days(9), wait=f.hours(1), on="who"
                )
            )
        ],
        ("definitions", "resources"): [documents],
        ("drafts",): [[to_data(view)], *([each] for each in selections)],
        ("settings",): [{"baselines": services[0]}],
        ("content",): ["inputs", "explanations"],
        ("segment",): ["who"],
        ("segments",): [["payroll__grade"]],
        ("version",): [1],
        ("keys",): [{"who": "e1"}, UPLOAD, [["e1"]]],
        ("entities",): [{"who": "e1"}],
        ("rows",): [
            UPLOAD,
            [UPLOAD],
            [{"who": "e1", "at": format_time(now)}],
            [{"entities": {"who": "e1"}}],
        ],
        ("time",): ["at"],
        ("span",): [f"{format_time(now - 8 * DAY)}/{format_time(now)}"],
        ("for",): ["1d"],
        ("follower",): [FOLLOWER],
        ("entity",): ["employee"],
        ("alias", "arm", "reason", "release", "root", "path", "protocol", "package"): ["new"],
        ("entrypoint",): ["true"],
    }
    values = {name: each for group, each in names.items() for name in group}
    return {**values, "*": [{"entities": {"who": "e1"}}, prompt(services[0])]}


@dataclass(frozen=True, slots=True)
class Generator:
    """Fills in arguments with the names of one project, and then varies one at a time."""

    projects: tuple[Values, ...]
    root: Schema
    """The document in which references are resolved."""

    def generate(self, fields: Mapping[str, Schema], required: set[str]) -> list[dict[str, Any]]:
        """Returns valid arguments. The first of each project has only what is needed.

        Raises LookupError if a required field has no valid value.
        """
        bases, variants = [], []
        options = [
            {name: self._options(name, schema, values) for name, schema in fields.items()}
            for values in self.projects
        ]
        for own in options:
            if missing := [name for name in required if not own[name]]:
                raise LookupError(f"add a value for {missing} to values_of()")
            needed = required | ({"rows", "time"} & {name for name in own if own[name]})
            bases.append(base := {name: own[name][0] for name in fields if name in needed})
            for name, values in (item for each in options for item in each.items()):
                # A request can have drafts only instead of features.
                cleared = {"features": ""} if name == "drafts" else {}
                variants += [{**base, **cleared, name: value} for value in values]
        return [*{repr(sorted(each.items())): each for each in (*bases, *variants)}.values()]

    def resolve(self, schema: Schema) -> Schema:
        """Follows a schema's reference."""
        resolved = self.root
        for part in schema.get("$ref", "").split("/")[1:]:
            resolved = resolved[part]
        return resolved if "$ref" in schema else schema

    def _options(self, name: str, schema: Schema, values: Values) -> list[Any]:
        context = {key: self.root[key] for key in ("components", "$defs") if key in self.root}
        is_valid = Draft202012Validator({**schema, **context}).is_valid
        named = [each for each in values.get(name, ()) if is_valid(each)]
        return named or [each for each in self._by_type(schema) if is_valid(each)]

    def _by_type(self, schema: Schema) -> Iterator[Any]:
        """Yields what any field of this type may hold. Optional ones vary only in their choices."""
        schema = self.resolve(schema)
        yield from schema.get("enum", ())
        is_optional = "default" in schema or "anyOf" in schema
        if schema.get("type") == "boolean" or not is_optional:
            yield from _PLAIN_VALUES.get(schema.get("type", ""), ())
