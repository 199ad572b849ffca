"""Lets clients name operations without importing them.

An operation's module imports the engines that do its work, but a call over HTTP needs only its
route. ``make docs`` copies the routes from the operations into ``routes.json``.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import cache
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import orjson

from tondo.app.operations.route import Route

ROUTES_FILE = Path(__file__).with_name("routes.json")


@dataclass(frozen=True, slots=True)
class _LazyOperation:
    """Stands for an ``Operation``, and imports it for anything but its name and route."""

    module: str
    name: str
    route: Route

    def __getattr__(self, attribute: str) -> Any:
        return getattr(getattr(import_module(self.module), self.name), attribute)


def lazy_operations(module: str) -> Any:
    """Returns a stand-in for a module that declares operations."""
    routes = _read_routes()[module].items()
    return SimpleNamespace(
        **{name: _LazyOperation(module, name, Route(**fields)) for name, fields in routes}
    )


@cache
def _read_routes() -> Any:
    return orjson.loads(ROUTES_FILE.read_bytes())
