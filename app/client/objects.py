"""Lets the Python API take definitions and models as objects."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeGuard, cast

from tondo.app.client.arguments import family_name, join_names
from tondo.app.client.arguments import is_model as is_model
from tondo.app.client.calls import OperationClient
from tondo.app.client.display import as_result
from tondo.app.client.lazy_operations import lazy_operations
from tondo.app.errors import BadInput, Conflict, NotFound
from tondo.features.findings import Finding

if TYPE_CHECKING:
    from tondo.app.catalog.resources import Resource
    from tondo.app.client.feature_arguments import FeatureSelection
    from tondo.app.projects import operations
    from tondo.features.definitions.sources import Source
    from tondo.features.definitions.views import Definition
    from tondo.training.canvas import CanvasModel
else:
    operations = lazy_operations("tondo.app.projects.operations")


def is_definition(value: object) -> TypeGuard[Definition]:
    """Whether a value is an entity, a source, a view or a service."""
    if "tondo.features.definitions.sources" not in sys.modules:
        return False
    from tondo.features.definitions.views import Definition

    return isinstance(value, Definition)


def flatten(arguments: Sequence[Any]) -> list[Any]:
    """Flattens arguments that were passed one by one or in lists."""
    lists = (flatten(each) if isinstance(each, list | tuple) else [each] for each in arguments)
    return [item for items in lists for item in items]


def object_name(value: str | Definition | CanvasModel) -> str:
    """Returns the name of a definition or a model, whether or not it is applied."""
    return value.name if is_definition(value) else family_name(value)  # type: ignore[arg-type]


def object_address(value: str | Definition | CanvasModel) -> str:
    """Returns an object's ``Kind/name``. Strings pass through."""
    if is_model(value):
        return f"ModelFamily/{value.family}"
    return f"{type(value).__name__}/{value.name}" if is_definition(value) else cast(str, value)


@dataclass(frozen=True, slots=True)
class LoadedObjects:
    """Objects and all that they contain, as resources of a project."""

    project: str
    resources: list[Resource]
    warnings: list[Finding]


class ObjectClient(OperationClient):
    """Turns objects into the resources and names that operations take."""

    def _current_project(self) -> str:
        """Returns the project in which names are looked up, or "" if there is none."""
        return ""

    def _load_objects(self, objects: Sequence[Definition | CanvasModel]) -> LoadedObjects:
        from tondo.app.projects.service.loading.objects import load_objects

        resources, warnings = load_objects(objects)
        project = self._current_project() or self._default_project(resources)
        return LoadedObjects(project, [replace(r, project=project) for r in resources], warnings)

    def _default_project(self, resources: Sequence[Resource]) -> str:
        """Returns the project that has these very sources, or else the working directory's name."""
        sources = {each.fingerprint for each in resources if each.kind == "Source"}
        services = {each.spec["service"] for each in resources if each.kind == "ModelFamily"}
        services -= {each.name for each in resources if each.kind == "FeatureService"}
        owners = {
            each["metadata"]["project"]
            for each in self._run_operation(operations.definitions)
            if each["metadata"]["fingerprint"] in sources
            or (each["kind"] == "FeatureService" and each["metadata"]["name"] in services)
        }
        if len(owners) == 1:
            return owners.pop()
        return re.sub(r"[^A-Za-z0-9_.-]+", "_", Path.cwd().name).strip("_.-") or "default"

    def _applied_name(self, value: str | Definition | CanvasModel, *, create: bool = False) -> str:
        """Returns a name as it is, or the name of a definition that equals the applied one.

        With ``create``, a new definition is applied first. Raises NotFound or Conflict.
        """
        if not is_definition(value):
            return object_name(value)
        from tondo.app.catalog.changes import CREATE, MEANING

        loaded = self._load_objects([value])
        body = {"resources": self._encode_resources(loaded.resources), "updateDependents": True}
        plan = self._run_operation(operations.plan, wanted=body)
        hint = f"Apply it first: store.apply({value.name})"
        for change in (each for each in plan["changes"] if each["action"] == MEANING):
            if create and not getattr(value, "derived", None):
                hint += '. To give the loaded rows its new columns, ingest all with replace="all".'
            raise Conflict(f"{change['kind']}/{change['name']} differs from the applied one", hint)
        if any(change["action"] == CREATE for change in plan["changes"]):
            if not create:
                raise NotFound(f"{type(value).__name__}/{value.name} is not applied", hint)
            body["plannedAt"] = plan["position"]
            as_result(self._run_operation(operations.apply, wanted=body))
        return f"{loaded.project}/{value.name}" if loaded.project else value.name

    def _applied_features(self, features: FeatureSelection) -> str:
        """Returns a service's name or references, for features that must have been applied."""
        is_single = isinstance(features, str) or not isinstance(features, Iterable)
        names: list[Any] = []
        for each in [features] if is_single else features:  # type: ignore[union-attr]
            if type(each).__name__ == "ViewRole":
                raise BadInput(
                    "a role can be read here only through an applied service",
                    "Put it into FeatureService(name, views), apply that, and pass the service.",
                )
            is_view = is_definition(each) and hasattr(type(each), "features")
            name = self._applied_name(each)  # type: ignore[arg-type]
            names.append(f"{name}:*" if is_view else name)
        return join_names(names)

    def _table_name(self, table: str | Source) -> str:
        """Returns a name as it is, or the lake table of a source that equals the applied one."""
        if isinstance(table, str) or not hasattr(table, "table"):
            return table  # type: ignore[return-value]
        project, slash, _ = self._applied_name(table).rpartition("/")
        return f"{project}{slash}{table.table}" if table.has_lake_table else table.table
