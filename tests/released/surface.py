"""What users type and call, as data.

``python tests/released/surface.py`` prints it. surface-v1.json is what it was in commit 20a473e.
"""

import inspect
import json
from typing import Any

import typer

import features
import features.offline.iceberg as iceberg
import features.on_ray as on_ray
import training.canvas as canvas
import training.gallery as gallery
from app.cli import app
from tondo.app.installation.settings import variables
from tondo.serving.web.routes import ROUTES


def surface() -> dict[str, dict[str, list[str]]]:
    """Names by kind; each with its arguments, options or methods."""
    return {
        "commands": _commands(typer.main.get_command(app), ""),
        "features": _callables(features, features.__all__),
        "lake": _callables(iceberg, ["IcebergLake"]) | _callables(on_ray, on_ray.__all__),
        "models": _callables(canvas, ["CanvasModel", "Gates", "Resources", "Spine", "TimeSplit"]),
        "registry": _callables(gallery, ["MemoryGallery", "SqliteGallery"]),
        "routes": {f"{route.method} {route.path}": [] for route in ROUTES},
        "settings": {key: [variable] for variable, key in variables().items()},
    }


def _commands(command: Any, name: str) -> dict[str, list[str]]:
    options = [option for parameter in command.params for option in parameter.opts]
    found = {name: sorted(options)}
    for part, inner in getattr(command, "commands", {}).items():
        found |= _commands(inner, f"{name} {part}".strip())
    return found


def _callables(module: Any, names: list[str]) -> dict[str, list[str]]:
    """Functions and classes with their arguments, and classes with their public methods."""
    found = {}
    for name in names:
        thing = getattr(module, name)
        found[name] = _arguments(thing)
        if inspect.isclass(thing):
            methods = inspect.getmembers(thing, inspect.isroutine)
            found |= {f"{name}.{n}": _arguments(m) for n, m in methods if not n.startswith("_")}
    return found


def _arguments(thing: Any) -> list[str]:
    try:
        return list(inspect.signature(thing).parameters)
    except (TypeError, ValueError):  # what is written in C, or is no function
        return []


if __name__ == "__main__":
    print(json.dumps(surface(), indent=1, sort_keys=True))
