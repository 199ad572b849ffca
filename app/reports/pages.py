"""Renders self-contained HTML pages in the style of the evaluation page."""

from __future__ import annotations

from functools import cache
from pathlib import Path

import jinja2

from tondo.app.reports.numbers import format_interval, format_number, format_share
from tondo.app.reports.text import shorten
from tondo.training.evaluation_page.rendering import load_template


def render_page(path: Path, **context: object) -> str:
    """Renders a template, which may extend ``report.html`` and import ``parts.html``."""
    return _load_page(path).render(context)


@cache
def _load_page(path: Path) -> jinja2.Template:
    shared = load_template(Path(__file__).with_name("report.html")).environment
    loaders = filter(None, [jinja2.FileSystemLoader(path.parent), shared.loader])
    environment = shared.overlay(
        loader=jinja2.ChoiceLoader(list(loaders)), undefined=jinja2.StrictUndefined
    )
    environment.filters = shared.filters | {
        "number": format_number,
        "interval": format_interval,
        "share": format_share,
        "shorten": shorten,
        "commas": "{:,}".format,
    }
    return environment.get_template(path.name)
