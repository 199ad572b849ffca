"""Prompts in a folder: ``NAME/VERSION.json``, written once, never changed.

The file ``labels`` beside them names versions. Requests without a version get the one that is in
``production``, or the newest until there is one.

The prompt ``shop/capital`` belongs to the project ``shop``, and is in the folder ``shop@capital``.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import orjson

from tondo.genai_gateway.errors import BadRequest, NotFound
from tondo.genai_gateway.prompts.files import write_atomically
from tondo.genai_gateway.prompts.template import PromptTemplate, read_template

_NAME = re.compile(r"([A-Za-z0-9][A-Za-z0-9_.-]*/)?[a-z0-9][a-z0-9_.-]{0,62}")
_LABEL = re.compile(r"[a-z][a-z0-9_.-]{0,62}")
_LABELS = "labels"
PRODUCTION = "production"


class PromptStore:
    """The versions of prompts, numbered from 1.

    A project can use its own prompts, and those that belong to none. Without a ``project``, all
    can be used.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        # Every request that calls a prompt reads one, and versions never change.
        self._known: dict[tuple[str, int], PromptTemplate] = {}

    def names(self, project: str | None = None) -> list[str]:
        """Every prompt that has a version."""
        stored = (p for p in self._folder.glob("*") if any(p.glob("*.json")))
        names = sorted(path.name.replace("@", "/") for path in stored)
        return [name for name in names if project is None or project_of(name) in ("", project)]

    def versions(self, name: str) -> list[int]:
        """The versions of a prompt, oldest first."""
        return sorted(int(path.stem) for path in self._place(name).glob("*.json"))

    def add(self, name: str, data: Any) -> PromptTemplate:
        """A new version; the last one is returned if the content is the same. Raises BadRequest."""
        versions = self.versions(name)
        number = versions[-1] + 1 if versions else 1
        template = read_template(name, number, data)
        if versions:
            last = self.get(name, versions[-1])
            if last.digest == template.digest:
                return last
        path = self._place(name) / f"{number}.json"
        path.parent.mkdir(parents=True, exist_ok=True)
        content = orjson.dumps(data, option=orjson.OPT_INDENT_2)
        # Exclusive, so that two processes cannot create the same version.
        write_atomically(path, content, mode=0o600, sync=True, exclusive=True)
        return template

    def labels(self, name: str) -> dict[str, int]:
        """The labels of a prompt, each with its version."""
        path = self._place(name) / _LABELS
        return orjson.loads(path.read_bytes()) if path.exists() else {}

    def promote(self, name: str, version: int, label: str = PRODUCTION) -> PromptTemplate:
        """Moves a label to a version, and returns it. Raises NotFound, or BadRequest."""
        if not _LABEL.fullmatch(label):
            hint = "Begin with a letter, and use lower-case letters, digits, _ . and -."
            raise BadRequest(f"{label!r} is not a valid label", hint)
        template = self.get(name, version)
        path = self._place(name) / _LABELS
        write_atomically(path, orjson.dumps({**self.labels(name), label: template.version}))
        return template

    def get(self, name: str, version: int | str = 0, project: str | None = None) -> PromptTemplate:
        """A version of a prompt by its number or label. Raises NotFound.

        0 is the version in production, or the newest if there is none. Of two prompts with a plain
        name, the project's own counts.
        """
        self._place(name)  # first, because it refuses what is no name
        if project and _NAME.fullmatch(own := f"{project}/{name}") and self._place(own).exists():
            name = own
        if project is not None and project_of(name) not in ("", project):
            raise self._unknown(name, version, project)
        number = version or self.labels(name).get(PRODUCTION) or max(self.versions(name), default=0)
        if isinstance(number, str):
            number = self.labels(name).get(number, number)
        template = self._known.get((name, number)) if isinstance(number, int) else None
        if template is None:
            path = self._place(name) / f"{number}.json"
            if isinstance(number, str) or not path.exists():
                raise self._unknown(name, number, project)
            template = read_template(name, number, orjson.loads(path.read_bytes()))
            self._known[name, number] = template
        return template

    def _unknown(self, name: str, number: int | str, project: str | None) -> NotFound:
        return NotFound(
            f"there is no prompt {name}@{number or 'newest'}",
            f"Choose another one. Available: {', '.join(self.names(project)) or 'none'}.",
        )

    def _place(self, name: str) -> Path:
        """The folder of a prompt. Raises BadRequest for what is no name."""
        if not _NAME.fullmatch(name):
            hint = "Use lower-case letters, digits, _ . and -, and PROJECT/ for one of a project."
            raise BadRequest(f"{name!r} is not a valid prompt name", hint)
        return self._folder / name.replace("/", "@")


def project_of(name: str) -> str:
    """The project that a prompt belongs to, by its name; empty if it is for all."""
    return name.rpartition("/")[0]
