"""Remembers the findings of recent commands, for each working directory and installation."""

from __future__ import annotations

import hashlib
import json
import os
import time
from collections.abc import Callable, Collection, Iterable
from functools import cached_property
from pathlib import Path
from typing import Any

from tondo.features.findings.codes import ABOUT_DEFINITIONS, MEANINGS
from tondo.features.findings.finding import Finding, FindingData
from tondo.features.system.files import atomic_write, cache_folder, unique_temp_path

_ALWAYS_SHOWN = (
    "derive-next",
    "derived-behind",
    "frozen-features",
    "retroactive-change",
    "unapplied-features",
)
"""These tell what this very command does to rows or results."""
_MEMORY_S = 3600
_FIELDS = tuple(FindingData.__annotations__)


class FindingHistory:
    """A file in the user's cache, which no erasure can reach and which therefore quotes no rows.

    Messages that may quote rows are kept in the home, if ``find_folder`` returns a folder there.
    """

    def __init__(self, find_folder: Callable[[], Path | None], command: str = "") -> None:
        self._find_folder, self._command, self._now = find_folder, command, time.time()

    def last(self) -> list[Finding]:
        """Returns all findings of the last command that had any.

        One whose message was not kept, or was erased, has the meaning of its code instead.
        """
        entries, texts = self._state["last"], dict[str, FindingData]()
        if any("digest" in entry for entry in entries) and self._texts_path:
            texts = self._read(self._texts_path) or {}
        return [
            Finding(**texts.get(entry.get("digest"), {n: entry[n] for n in _FIELDS}))
            for entry in entries
        ]

    def is_repeat(self, finding: Finding) -> bool:
        """Whether a finding was shown recently, and need not be shown again.

        A command repeats its own warnings, because running it again is how users check a fix.
        """
        if finding.severity == "error" or finding.code in _ALWAYS_SHOWN:
            return False
        command, shown_at = self._state["shown"].get(_digest(finding), ("", 0))
        is_due = finding.severity == "warning" and command == self._command
        return self._now - shown_at < _MEMORY_S and not is_due

    def save(self, findings: Collection[Finding], shown: Iterable[Finding]) -> set[Finding]:
        """Records this command's findings. Returns those that ``last`` can return in full."""
        texts = {_digest(f): f.data() for f in findings if f.code not in ABOUT_DEFINITIONS}
        has_texts = bool(texts and self._texts_path and self._write(self._texts_path, texts))
        self._state["last"] = [
            _without_text(each) if _digest(each) in texts else each.data() for each in findings
        ]
        self._state["shown"] |= {_digest(each): (self._command, self._now) for each in shown}
        if not self._write(self._path, self._state):
            return set()
        return {each for each in findings if has_texts or _digest(each) not in texts}

    @cached_property
    def _path(self) -> Path:
        place = os.getcwd(), os.environ.get("TONDO_HOME"), os.environ.get("TONDO_URL")
        return cache_folder("findings") / f"{_digest(repr(place))}.json"

    @cached_property
    def _texts_path(self) -> Path | None:
        folder = self._find_folder()
        return folder / self._path.name if folder else None

    @cached_property
    def _state(self) -> Any:
        return self._read(self._path) or {"last": [], "shown": {}}

    def _read(self, path: Path) -> Any:
        try:
            self._remove_old_files(path.parent)
            return json.loads(path.read_text())
        except OSError, ValueError:
            return None

    def _write(self, path: Path, data: object) -> bool:
        try:
            for folder in (path.parent.parent, path.parent):
                folder.mkdir(0o700, parents=True, exist_ok=True)
            self._remove_old_files(path.parent)
            with atomic_write(path, unique_temp_path(path)) as temp_path:
                temp_path.write_text(json.dumps(data))
        except OSError:
            return False
        return True

    def _remove_old_files(self, folder: Path) -> None:
        for file in folder.glob("*.json"):
            if self._now - file.stat().st_mtime > _MEMORY_S:
                file.unlink()


def _without_text(finding: Finding) -> dict[str, object]:
    message = MEANINGS.get(finding.code, "")
    return {**finding.data(), "message": message, "hint": "", "digest": _digest(finding)}


def _digest(value: Finding | str) -> str:
    return hashlib.sha256(ascii(str(value)).encode()).hexdigest()[:16]
