"""Stores prompts as immutable ``NAME/VERSION.json`` files.

Each prompt's ``labels`` file maps labels to versions, and ``history`` lists each label's versions.
A request without a version gets the ``production`` version, which is the first until another is
promoted. Earlier releases stored prompts without that label, and those serve their latest version.

The prompt ``shop/capital`` belongs to the project ``shop`` and is stored in ``shop@capital``.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import orjson

from tondo.genai_gateway.errors import BadRequest, NotFound
from tondo.genai_gateway.prompts.files import write_atomically
from tondo.genai_gateway.prompts.template import PromptTemplate, prompt_project, read_template

_PROMPT_NAME_PATTERN = re.compile(r"([A-Za-z0-9][A-Za-z0-9_.-]*/)?[a-z0-9][a-z0-9_.-]{0,62}")
_LABEL_PATTERN = re.compile(r"[a-z][a-z0-9_.-]{0,62}")
_LABELS_FILE, _HISTORY_FILE = "labels", "history"
PRODUCTION_LABEL = "production"


class PromptStore:
    """Stores prompt versions, numbered from 1.

    A project can use its own prompts and shared ones. Without ``project``, every prompt is visible.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        # Versions are immutable and are read on every prompt request, so they are cached.
        self._cache: dict[tuple[str, int], PromptTemplate] = {}

    def names(self, project: str | None = None) -> list[str]:
        """Returns the sorted names of the prompts visible to ``project``."""
        directories = (p for p in self._folder.glob("*") if any(p.glob("*.json")))
        names = sorted(path.name.replace("@", "/") for path in directories)
        return [name for name in names if project is None or prompt_project(name) in ("", project)]

    def has(self, name: str, project: str | None) -> bool:
        """Whether a name without a prefix means a shared prompt, or one of the project."""
        names = filter(_PROMPT_NAME_PATTERN.fullmatch, (name, f"{project or ''}/{name}"))
        return any(map(self.versions, names))

    def versions(self, name: str) -> list[int]:
        """Returns a prompt's version numbers in ascending order."""
        return sorted(int(path.stem) for path in self._prompt_dir(name).glob("*.json"))

    def add(self, name: str, data: Any) -> PromptTemplate:
        """Stores a new version of a prompt and returns it. Only the first gets callers at once.

        If the content is unchanged, returns the latest version instead. Raises BadRequest if the
        name or template is invalid.
        """
        versions = self.versions(name)
        version = versions[-1] + 1 if versions else 1
        template = read_template(name, version, data)
        if versions:
            latest_template = self.get(name, versions[-1])
            if latest_template.digest == template.digest:
                return latest_template
            if PRODUCTION_LABEL not in self.labels(name):
                self.promote(name, versions[-1])
        path = self._prompt_dir(name) / f"{version}.json"
        path.parent.mkdir(parents=True, exist_ok=True)
        content = orjson.dumps(data, option=orjson.OPT_INDENT_2)
        # Exclusive, so that two processes cannot create the same version.
        write_atomically(path, content, mode=0o600, sync=True, exclusive=True)
        if not versions:
            self.promote(name, version)
        return template

    def labels(self, name: str) -> dict[str, int]:
        """Returns a prompt's labels, mapped to their versions."""
        return self._read(name, _LABELS_FILE)

    def history(self, name: str, label: str = PRODUCTION_LABEL) -> list[int]:
        """Returns the versions that a label has pointed to, ending with the current one."""
        if (current := self.labels(name).get(label)) is None:
            return self.versions(name) if label == PRODUCTION_LABEL else []
        versions: list[int] = self._read(name, _HISTORY_FILE).get(label, [])
        return versions if versions[-1:] == [current] else [*versions, current]

    def promote(self, name: str, version: int, label: str = PRODUCTION_LABEL) -> PromptTemplate:
        """Points a label at a prompt version and returns that version.

        Raises NotFound if the version does not exist, and BadRequest if the label is invalid.
        """
        if not _LABEL_PATTERN.fullmatch(label):
            hint = "Start with a letter and use lower-case letters, digits, _ . and -."
            raise BadRequest(f"{label!r} is not a valid label", hint)
        template = self.get(name, version)
        # The history gets only the past, so it is right even if the label is never written.
        self._write(name, _HISTORY_FILE, label, self.history(name, label))
        self._write(name, _LABELS_FILE, label, template.version)
        return template

    def get(self, name: str, version: int | str = 0, project: str | None = None) -> PromptTemplate:
        """Returns a prompt version by number or label. Raises NotFound.

        Version 0 means the production version, or the latest if there is none. A project's prompt
        takes precedence over a shared prompt with the same name.
        """
        self._prompt_dir(name)  # validates the name
        if (
            project
            and _PROMPT_NAME_PATTERN.fullmatch(qualified_name := f"{project}/{name}")
            and self._prompt_dir(qualified_name).exists()
        ):
            name = qualified_name
        if project is not None and prompt_project(name) not in ("", project):
            raise self._not_found_error(name, version, project)
        resolved_version = version or self.labels(name).get(PRODUCTION_LABEL)
        if not resolved_version:
            latest_version = max(self.versions(name), default=0)
            # If that was added just now, its predecessor was given the label first.
            resolved_version = self.labels(name).get(PRODUCTION_LABEL, latest_version)
        if isinstance(resolved_version, str):
            resolved_version = self.labels(name).get(resolved_version, resolved_version)
        template = (
            self._cache.get((name, resolved_version)) if isinstance(resolved_version, int) else None
        )
        if template is None:
            path = self._prompt_dir(name) / f"{resolved_version}.json"
            if isinstance(resolved_version, str) or not path.exists():
                raise self._not_found_error(name, resolved_version, project)
            template = read_template(name, resolved_version, orjson.loads(path.read_bytes()))
            self._cache[name, resolved_version] = template
        return template

    def _read(self, name: str, file: str) -> dict[str, Any]:
        path = self._prompt_dir(name) / file
        return orjson.loads(path.read_bytes()) if path.exists() else {}

    def _write(self, name: str, file: str, label: str, value: object) -> None:
        content = orjson.dumps({**self._read(name, file), label: value})
        write_atomically(self._prompt_dir(name) / file, content, sync=True)

    def _not_found_error(self, name: str, version: int | str, project: str | None) -> NotFound:
        return NotFound(
            f"prompt {name}@{version or 'newest'} not found",
            f"Choose another prompt. Available: {', '.join(self.names(project)) or 'none'}.",
        )

    def _prompt_dir(self, name: str) -> Path:
        """Returns a prompt's directory. Raises BadRequest if the name is invalid."""
        if not _PROMPT_NAME_PATTERN.fullmatch(name):
            hint = "Use lower-case letters, digits, _ . and -, with an optional PROJECT/ prefix."
            raise BadRequest(f"{name!r} is not a valid prompt name", hint)
        return self._folder / name.replace("/", "@")
