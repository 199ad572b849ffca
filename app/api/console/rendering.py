"""Renders the console's pages. Whatever users have typed stays text."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from urllib.parse import quote

from fastapi.responses import HTMLResponse, RedirectResponse

from tondo.app.access.roles import Identity, Role
from tondo.training.evaluation_page.rendering import template

HOME = "/api/console"
HERE = Path(__file__).parent
_PAGES = {
    "": {"": "Home"},
    "Serving": {"deployments": "Deployments", "predictions": "Predictions", "metrics": "Metrics"},
    "Models": {
        "models": "Models",
        "runs": "Trainings",
        "drift": "Drift",
        "automation": "Automation",
    },
    "Data": {"features": "Features", "streams": "Streams"},
    "Gateway": {"llm": "Language models"},
    "Records": {"changes": "Changes", "erasures": "Erasures"},
}
"""The pages of each group, by their path."""
_PARTS = {"home": "", "lineage": "features", "monitor": "drift", "proof": "erasures"}
"""The page to which a template belongs, where their names do not say it."""


def page(name: str, who: Identity | None, status: int = 200, /, **data: Any) -> HTMLResponse:
    """A page of the console. ``may(role, project)`` says there what the reader may do."""
    paths = {path for group in _PAGES.values() for path in group}
    shown = {
        "home": HOME,
        "pages": _PAGES,
        "active": _PARTS.get(name, name if name in paths else f"{name}s"),
        "is_live": name not in ("lineage", "prediction", "problem", "proof"),
        "who": None if who is None else who.name,
        "may": lambda role, project: who is not None and who.may(Role[role.upper()], project),
        **data,
    }
    html = template(HERE / f"{name}.html").render(shown)
    return HTMLResponse(html, status, {"Cache-Control": "no-store", **_SAFE})


def link(*parts: str) -> str:
    """The path of a page."""
    return "/".join([HOME, *(quote(part, safe="") for part in parts)])


def go(*parts: str) -> RedirectResponse:
    """Sends a browser to a page after a form was handled."""
    return RedirectResponse(link(*parts), 303)


_SAFE = {
    "Content-Security-Policy": "default-src 'none'; style-src 'unsafe-inline'; script-src 'self'; "
    "connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'",
    "Referrer-Policy": "same-origin",
    "X-Content-Type-Options": "nosniff",
}
