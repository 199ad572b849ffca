"""Every command and every line of Python in the README is run by a test, which is named here."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

MAKE = "tests/architecture/test_repository.py::test_make_runs_what_it_says"
FIRST_SCREEN = "tests/scenarios/test_readme.py::test_the_first_screen_leads_to_an_answer"
GUIDES = "tests/scenarios/test_manual.py::test_the_guides_print_what_they_show"

RUN_BY = {
    "console": {
        "make demo": MAKE,
        "make test": MAKE,
        "export RAY_AUTH_MODE=token RAY_API_SERVER_ADDRESS=http://127.0.0.1:8265": GUIDES,
        "ray job submit --working-dir . -- tondo train shop.returned": GUIDES,  # with the shop
    },
    "py": FIRST_SCREEN,
    "sh": FIRST_SCREEN,
    "python": FIRST_SCREEN,
}


def test_every_block_is_run_by_a_test(root: Path) -> None:
    """The README has no other blocks, and no other lines for a console."""
    found = re.findall(r"^```(\w+)\n(.*?)^```$", (root / "README.md").read_text(), re.M | re.S)
    assert {language for language, _ in found} == set(RUN_BY)
    lines = [line for kind, block in found if kind == "console" for line in block.splitlines()]
    assert set(lines) == set(RUN_BY["console"])


@pytest.mark.parametrize("test", [MAKE, FIRST_SCREEN, GUIDES])
def test_the_tests_exist(root: Path, test: str) -> None:
    """What is named above is there."""
    path, name = test.split("::")
    tree = ast.parse((root / path).read_text())
    assert any(isinstance(node, ast.FunctionDef) and node.name == name for node in tree.body)
