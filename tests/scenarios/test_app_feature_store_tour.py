"""Runs the documentation pages on the feature store and on bringing data in."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import pytest

from tests.conftest import Tondo
from tests.support.paths import ROOT

PAGES = ROOT / "docs"
_BLOCK = re.compile(r"^```(\w+)(?: (\S+))?\n(.*?)^```$", flags=re.MULTILINE | re.DOTALL)


@pytest.mark.parametrize(("page", "outputs"), [("guides/features", 2), ("guides/load-data", 3)])
def test_the_page_says_what_is_printed(tondo: Tondo, page: str, outputs: int) -> None:
    """Its files are written, its commands exit 0, and each output shown is that of the last one."""
    printed, shown = "", 0
    for language, name, text in _BLOCK.findall((PAGES / f"{page}.md").read_text()):
        if name:
            Path(name).parent.mkdir(exist_ok=True)
            Path(name).write_text(text)
        elif language == "sh":
            for line in text.splitlines():
                printed = _printed(tondo, line)
        elif language == "text":
            assert printed.strip() == text.strip()
            shown += 1
    assert shown >= outputs


def _printed(tondo: Tondo, line: str) -> str:
    command, *arguments = shlex.split(line)
    if command == "cat":
        return Path(arguments[0]).read_text()
    assert command == "tondo"
    ran = tondo(*arguments)
    assert ran.code == 0, f"$ {line}\n{ran.err}"
    return ran.out
