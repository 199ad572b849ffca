"""Builds the manual as a site in build/site, and fails on a broken link: ``make site``.

The pages are copied with the repository's layout, so their relative links work in both places.
The navigation comes from the two tables of contents, docs/README.md and docs/reference/README.md.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import yaml

from tests.support.paths import ROOT

CONTENTS, REFERENCE = Path("docs/README.md"), Path("docs/reference/README.md")
_LINK = re.compile(r"\[([^\[\]]*)\]\((?!https?://)([^)#\s]+)[^)]*\)")
_SETTINGS = {
    "site_name": "Tondo",
    "site_description": "A machine-learning platform on Ray",
    "docs_dir": "pages",
    "theme": {
        "font": False,  # a reader's browser should contact no other host
        "features": [
            *("navigation.tabs", "navigation.sections", "navigation.footer", "navigation.top"),
            *("content.code.copy", "search.highlight", "toc.follow"),
        ],
        "palette": [
            {"media": "(prefers-color-scheme: light)", "scheme": "default"},
            {"media": "(prefers-color-scheme: dark)", "scheme": "slate"},
        ],
    },
    "extra_css": ["docs/site.css"],
    "markdown_extensions": [
        *("tables", "pymdownx.highlight", "pymdownx.superfences"),
        {"toc": {"permalink": True}},
    ],
}


def navigation() -> list[dict[str, Any]]:
    """The site's tabs, each with its pages or groups of pages."""
    _, *sections = re.split(r"^## (.*)$", (ROOT / CONTENTS).read_text(), flags=re.MULTILINE)
    titles, texts = sections[::2], sections[1::2]
    tabs = {title: _entries(CONTENTS, text) for title, text in zip(titles, texts, strict=True)}
    tabs["Start"][:0] = [{"Overview": "README.md"}, {"Contents": str(CONTENTS)}]
    tabs["Reference"] = [
        {"Contents": str(REFERENCE)},
        *_entries(REFERENCE, (ROOT / REFERENCE).read_text()),
    ]
    tabs["Project"] = tabs.pop("Project")
    return [{title: entries} for title, entries in tabs.items()]


def _entries(page: Path, text: str) -> list[dict[str, Any]]:
    entries: list[dict[str, Any]] = []
    for item in text.split("\n- ")[1:]:
        links = [{t[0].upper() + t[1:]: str(_target(page, to))} for t, to in _LINK.findall(item)]
        group = re.match(r"\*\*(.*?):\*\*", item)
        entries += [{group[1]: links}] if group else links
    return entries


def _target(page: Path, link: str) -> Path:
    return Path(os.path.normpath(page.parent / link))


def _copy_linked_files(root: Path, folder: Path) -> None:
    """Copies the README, and every file that can be reached from it."""
    pending, seen = [Path("README.md"), Path("docs/site.css")], set()
    while pending:
        if (path := pending.pop()) in seen:
            continue
        seen.add(path)
        if not (root / path).is_file():  # the generator checks only links to pages
            raise FileNotFoundError(f"a page links to {path}, which is not a file")
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        if path.suffix != ".md":
            shutil.copyfile(root / path, folder / path)
            continue
        text = (root / path).read_text()
        prose = re.sub(r"^```.*?^```$|`[^`\n]*`", "", text, flags=re.MULTILINE | re.DOTALL)
        pending += [_target(path, link) for _, link in _LINK.findall(prose)]
        (folder / path).write_text(_convert_code_blocks(text))


def _convert_code_blocks(text: str) -> str:
    """Shows a block's file name as its title, and colors commands that have no prompt."""
    text = re.sub(r"^(```\w+) (\S+)$", r'\1 title="\2"', text, flags=re.MULTILINE)
    return re.sub(r"^```console$", "```sh", text, flags=re.MULTILINE)


def build(folder: Path, root: Path = ROOT) -> Path:
    """Builds the site in a folder, and returns the subfolder to publish."""
    shutil.rmtree(folder / "pages", ignore_errors=True)
    _copy_linked_files(root, folder / "pages")
    (folder / "mkdocs.yml").write_text(yaml.safe_dump({**_SETTINGS, "nav": navigation()}))
    command = [sys.executable, "-m", "zensical", "build", "--clean", "--strict"]
    subprocess.run(command, cwd=folder, check=True)
    return folder / "site"


if __name__ == "__main__":
    site = build(ROOT / "build").relative_to(ROOT)
    print(f"To read it, run: python3 -m http.server 8080 --bind 127.0.0.1 --directory {site}")
