"""Every command on a page is one that ``tondo`` knows, and every piece of Python is Python."""

from __future__ import annotations

import ast
import re
import shlex
from pathlib import Path
from typing import Any

import pytest
import typer

from tests import reference
from tests.conftest import ROOT
from tests.support.app.manual import GUIDES, is_shown
from tondo.app.catalog.resources import read_yaml
from tondo.app.cli import app

PAGES = [ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md"))]
SHELLS = ("console", "sh", "bash")
_BLOCK = re.compile(r"^```(\w+)[^\n]*\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_ENDS = re.compile(r"\s(?:&&|\|\||2>|[|;>#])\s.*")


def _commands(page: Path) -> list[str]:
    """The ``tondo`` commands of a page's blocks, without what a shell does with their output."""
    text = "\n".join(block for kind, block in _BLOCK.findall(page.read_text()) if kind in SHELLS)
    lines = re.sub(r"\$\(.*?\)", "X", re.sub(r"\\\n\s*", " ", text)).splitlines()
    matches = (re.search(r"(?:^|\s)(tondo \S.*)", line) for line in lines if "docker " not in line)
    return [_ENDS.sub("", each[1]) for each in matches if each]


def _parse(command: Any, arguments: list[str]) -> None:
    """Reads arguments as the command line does, down to the command that they are for."""
    context = None
    while True:
        context = command.make_context(command.name or "", arguments, parent=context)
        rest = [*context._protected_args, *context.args]
        if not hasattr(command, "resolve_command") or not rest:
            return  # also a group that does something by itself
        _, command, arguments = command.resolve_command(context, rest)


def test_shown_commands_are_known() -> None:
    """Their names, arguments and options are those of the command line."""
    tree, shown, wrong = typer.main.get_command(app), 0, {}
    for page in PAGES:
        for line in _commands(page):
            shown += 1
            try:
                _parse(tree, shlex.split(line)[1:])
            except typer.TyperException as error:
                wrong[f"{page.name}: {line}"] = error.format_message()
    assert not wrong
    assert shown > 40


def test_shown_python_is_python() -> None:
    """Each block can be parsed, and what it imports of Tondo exists."""
    for page in PAGES:
        blocks = _BLOCK.findall(page.read_text())
        for block in (text for kind, text in blocks if kind in ("py", "python")):
            tree = ast.parse(block)
            imports = [node for node in tree.body if isinstance(node, ast.ImportFrom)]
            ours = [node for node in imports if (node.module or "").startswith("tondo")]
            exec(compile(ast.Module(ours, []), str(page), "exec"), {})


def test_shown_resources_are_valid() -> None:
    """Also those that no guide applies."""
    blocks = [text for page in PAGES for _, text in _BLOCK.findall(page.read_text())]
    resources = [read_yaml(text, "the page") for text in blocks if text.startswith("apiVersion")]
    assert len(resources) > 8


@pytest.mark.sampled
@pytest.mark.parametrize("name", reference.PAGES)
def test_the_reference_is_up_to_date(name: str) -> None:
    """If not, run ``make docs``."""
    assert (reference.FOLDER / f"{name}.md").read_text() == reference.page(name)


def test_every_page_with_commands_is_run() -> None:
    """With the other guides, or in a folder of its own."""
    pages = {page.stem for page in PAGES if "```sh" in page.read_text()}
    assert pages <= {
        *GUIDES,
        "backtests",
        "data",
        "edge",
        "feature-store",
        "language-models",
        "your-code",
        "README",
    }


@pytest.mark.parametrize(
    ("shown", "is_right"),
    [
        ("shop:7   auc 0.9\nrun b2c3 ended", True),
        ("…\nshop:7 auc …", True),
        ("shop:7 auc 0.9", False),
        ("…\nshop:7 rmse 0.9", False),
    ],
)
def test_only_numbers_and_what_is_left_out_may_differ(shown: str, is_right: bool) -> None:
    """In the comparison of a page with the output of its commands."""
    assert is_shown("shop:2 auc 0.75\n\nrun 9f1a ended\n", shown) == is_right
