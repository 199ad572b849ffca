"""Generates docs/reference from help texts, settings, docstrings and OpenAPI: ``make docs``."""

from tests.reference import commands, python, resources, tables
from tests.support.paths import ROOT

FOLDER = ROOT / "docs" / "reference"
MARK = "<!-- The rest of this page is generated: make docs -->\n"
PAGES = {
    "commands": commands.sections,
    "control-api": tables.routes,
    "findings": tables.findings,
    "functions": tables.functions,
    "metrics": tables.metrics,
    "python": python.store,
    "python-features": python.features,
    "python-training": python.training,
    "resources": resources.sections,
    "settings": tables.settings,
}


def page(name: str) -> str:
    """A page as it should be: its introduction, and what is generated."""
    introduction, mark, _ = (FOLDER / f"{name}.md").read_text().partition(MARK)
    return f"{introduction}{mark}\n" + "\n".join(PAGES[name]())
