"""Renders console pages, escaping all user input."""

from __future__ import annotations

from pathlib import Path
from typing import Any
from urllib.parse import quote

from fastapi.responses import HTMLResponse, RedirectResponse

from tondo.app.access.roles import Identity, Role
from tondo.training.evaluation_page.rendering import load_template

CONSOLE_PATH = "/api/console"
TEMPLATE_DIR = Path(__file__).parent
_NAVIGATION_GROUPS = {
    "": {"": "Home"},
    "Serving": {"deployments": "Deployments", "predictions": "Predictions", "metrics": "Metrics"},
    "Models": {
        "models": "Models",
        "runs": "Training runs",
        "drift": "Drift",
        "automation": "Automation",
    },
    "Data": {"features": "Features", "streams": "Streams"},
    "Gateway": {"llm": "Language models"},
    "Audit": {"changes": "Changes", "erasures": "Erasures"},
}
"""The navigation menu: page titles by group and path."""
_PARENT_PAGES = {"home": "", "lineage": "features", "monitor": "drift", "proof": "erasures"}
"""The menu item to highlight for templates whose names don't match a page."""


def render_page(
    name: str, identity: Identity | None, status: int = 200, /, **data: Any
) -> HTMLResponse:
    """Renders a console page. Templates can call ``may(role, project)`` to check permissions."""
    paths = {path for group in _NAVIGATION_GROUPS.values() for path in group}
    context = {
        "home": CONSOLE_PATH,
        "pages": _NAVIGATION_GROUPS,
        "active": _PARENT_PAGES.get(name, name if name in paths else f"{name}s"),
        "is_live": name not in ("lineage", "prediction", "problem", "proof"),
        "who": None if identity is None else identity.name,
        "may": lambda role, project: (
            identity is not None and identity.may(Role[role.upper()], project)
        ),
        **data,
    }
    html = load_template(TEMPLATE_DIR / f"{name}.html").render(context)
    return HTMLResponse(html, status, {"Cache-Control": "no-store", **_SECURITY_HEADERS})


def redirect_to(*parts: str) -> RedirectResponse:
    """Redirects to a console page after a form submission."""
    return RedirectResponse(
        "/".join([CONSOLE_PATH, *(quote(part, safe="") for part in parts)]), 303
    )


_SECURITY_HEADERS = {
    "Content-Security-Policy": "default-src 'none'; style-src 'unsafe-inline'; script-src 'self'; "
    "connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'",
    "Referrer-Policy": "same-origin",
    "X-Content-Type-Options": "nosniff",
}
