"""Lets the Python API take definitions and models as objects."""

from __future__ import annotations

import re
import sys
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeGuard

from tondo.app.client.calls import OperationClient
from tondo.app.client.display import as_result
from tondo.app.client.lazy_operations import lazy_operations
from tondo.app.errors import Conflict, NotFound
from tondo.features.findings import Finding

if TYPE_CHECKING:
    from tondo.app.catalog.resources import Resource
    from tondo.app.projects import operations
    from tondo.features.definitions.views import Definition
    from tondo.training.canvas import CanvasModel
else:
    operations = lazy_operations("tondo.app.projects.operations")


def is_model(value: object) -> TypeGuard[CanvasModel]:
    """Whether a value is a model. This imports nothing: without its module, there are no models."""
    module = sys.modules.get("tondo.training.canvas")
    return module is not None and isinstance(value, module.CanvasModel)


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

    def _applied_name(self, value: str | Definition, *, create: bool = False) -> str:
        """Returns a name as it is, or the name of a definition that equals the applied one.

        With ``create``, a new definition is applied first. Raises NotFound or Conflict.
        """
        if not is_definition(value):
            return value  # type: ignore[return-value]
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
