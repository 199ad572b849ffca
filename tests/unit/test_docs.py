"""Every command on a page is one that ``tondo`` knows, and every piece of Python is Python."""

from __future__ import annotations

import ast
import re
import shlex
import subprocess
from pathlib import Path
from typing import Any

import pytest
import typer

from tests import reference, website
from tests.conftest import ROOT
from tests.support.app.manual import GUIDES, blocks, is_shown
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
    # For these programs, "tondo" is the name of an image, a release or a Secret.
    lines = [line for line in lines if not re.search("(docker|helm|kubectl) ", line)]
    matches = (re.search(r"(?:^|\s)(tondo \S.*)", line) for line in lines)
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
    docs = ROOT / "docs"
    runnable = re.compile(r"^```(sh|python)\b", re.MULTILINE)
    pages = [page for page in docs.rglob("*.md") if runnable.search(page.read_text())]
    separate = {
        *("add-a-feature", "backtests", "edge", "features", "fine-tuning", "hosting"),
        *("load-data", "notebooks", "python-features", "recipes", "replay"),
    }
    names = {str(page.relative_to(docs).with_suffix("")) for page in pages}
    assert names == {*GUIDES, *(f"guides/{name}" for name in separate)}


def test_getting_started_quotes_the_project_that_it_creates() -> None:
    definitions = (ROOT / "examples/templates/classification/definitions.py").read_text()
    quoted = [block.text for block in blocks("getting-started") if block.language == "py"]
    assert quoted
    assert [text for text in quoted if text not in definitions] == []


def test_the_manual_stays_short() -> None:
    """Exact rules belong in the reference."""
    pages = [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")]
    words = {str(page.relative_to(ROOT)): len(page.read_text().split()) for page in pages}
    words = {name: count for name, count in words.items() if "/reference/" not in name}
    assert words["docs/getting-started.md"] <= 900
    assert [name for name in words if name.startswith("docs/") and words[name] > 1_000] == []
    assert sum(words.values()) <= 25_000


def test_every_page_is_in_the_navigation() -> None:
    """Add a new page to docs/README.md or docs/reference/README.md."""
    listed = set(re.findall(r"[\w/-]+\.md", str(website.navigation())))
    assert {str(page.relative_to(ROOT)) for page in PAGES} - listed == set()


def test_the_site_builds_and_a_broken_link_fails_it(tmp_path: Path) -> None:
    site = website.build(tmp_path / "good")
    assert "Roll out a new version" in (site / "search.json").read_text()
    page = (site / "docs/guides/training/index.html").read_text()
    assert '<span class="filename">models/returns/model.py</span>' in page
    assert re.findall(r'(?:src|<link[^>]*href)="(?:https?:)?//[^"]*', page) == []

    pages = tmp_path / "good/pages"
    with (pages / "README.md").open("a") as readme:
        readme.write("[Time](docs/concepts/time.md#no-such-heading)\n")
    with pytest.raises(subprocess.CalledProcessError):
        website.build(tmp_path / "broken", root=pages)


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
