"""The client's side of ``tondo llm serve``: it writes a resource, and follows its status."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, cast
from uuid import uuid4

from tondo.app.catalog.language_models import DEGRADED, FAILED, PENDING, READY
from tondo.app.catalog.resources import API_VERSION
from tondo.app.catalog.results import ResourceDocument
from tondo.app.errors import BadInput, Conflict, NotFound, Unavailable
from tondo.features.system.progress import ProgressCallback

_POLL_INTERVAL_S = 0.1
_RECONCILE_TIMEOUT_S = 120.0


def model_source(model: str | Path) -> str:
    """Makes a path absolute. A name that is also an existing path means that path."""
    if not isinstance(model, str | Path) or not str(model):
        raise BadInput("model must be a name or a path", "For example: Qwen/Qwen3-0.6B")
    path = Path(model).expanduser()
    if path.exists():
        return str(path.absolute())
    if isinstance(model, Path) or model.startswith((".", "~")):
        raise NotFound(f"{model} not found", "Pass a model's folder, or its GGUF file.")
    return model


def default_name(source: str) -> str:
    """Returns ``smollm2-135m`` for ``HuggingFaceTB/SmolLM2-135M@main``."""
    repository = source if source.startswith("/") else re.split("[:@]", source)[0]
    name = Path(repository).name.lower().removesuffix("gguf")
    return re.sub(r"[^a-z0-9._]+", "-", name).strip("-._") or "model"


def build_document(
    name: str, spec: Mapping[str, Any], current: ResourceDocument | None
) -> dict[str, Any]:
    """Returns the resource to apply. What ``spec`` leaves out stays as it is in ``current``."""
    metadata: dict[str, Any] = {"name": name}
    if current is not None:
        if project := current["metadata"].get("project"):
            raise Conflict(
                f"LanguageModel/{name} is defined by project {project}",
                "Change its file there, or choose another --name.",
            )
        spec = {**current["spec"], **spec}
        metadata = dict(current["metadata"])
        if current["status"]["phase"] == FAILED:  # any change makes the platform try again now
            metadata["labels"] = {**metadata.get("labels", {}), "attempt": uuid4().hex[:8]}
    return {"apiVersion": API_VERSION, "kind": "LanguageModel", "metadata": metadata, "spec": spec}


def wait_until_started(
    fetch: Callable[[], ResourceDocument], report: ProgressCallback
) -> ResourceDocument:
    """Returns the resource once it serves. Raises Unavailable if it cannot."""
    deadline = time.monotonic() + _RECONCILE_TIMEOUT_S
    while True:
        resource = fetch()
        metadata, status = resource["metadata"], cast("dict[str, Any]", resource["status"])
        if status.get("resourceVersion") != metadata["resourceVersion"]:
            if time.monotonic() > deadline:
                raise Unavailable("the platform has not started the model", "Run: tondo status")
        elif status["phase"] in (READY, DEGRADED):
            return resource
        else:
            (condition,) = status["conditions"]
            if status["phase"] in (FAILED, PENDING):
                raise Unavailable(
                    f"{metadata['name']} did not start: {condition['message']}",
                    f"{condition['hint']}\nThe platform keeps trying until you run: "
                    f"tondo delete LanguageModel/{metadata['name']}".strip(),
                )
            progress = status.get("progress", {})
            report(condition["message"], progress.get("done", 0), progress.get("total", 0))
        time.sleep(_POLL_INTERVAL_S)
