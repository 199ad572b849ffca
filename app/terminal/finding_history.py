"""Remembers the findings of recent commands, for each working directory and installation."""

from __future__ import annotations

import hashlib
import json
import os
import time
from collections.abc import Iterable
from functools import cached_property
from pathlib import Path
from typing import Any

from tondo.features.findings import Finding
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


class FindingHistory:
    """A file in the user's cache. Messages can quote data, so it is private and soon removed."""

    def __init__(self, command: str = "") -> None:
        self._command, self._now = command, time.time()

    def last(self) -> list[Finding]:
        """Returns all findings of the last command that had any."""
        return [Finding(**data) for data in self._state["last"]]

    def is_repeat(self, finding: Finding) -> bool:
        """Whether a finding was shown recently, and need not be shown again.

        A command repeats its own warnings, because running it again is how users check a fix.
        """
        if finding.severity == "error" or finding.code in _ALWAYS_SHOWN:
            return False
        command, shown_at = self._state["shown"].get(_digest(finding), ("", 0))
        is_due = finding.severity == "warning" and command == self._command
        return self._now - shown_at < _MEMORY_S and not is_due

    def save(self, findings: Iterable[Finding], shown: Iterable[Finding]) -> bool:
        """Records this command's findings. Returns False if the cache cannot be written."""
        self._state["last"] = [each.data() for each in findings]
        self._state["shown"] |= {_digest(each): (self._command, self._now) for each in shown}
        try:
            self._path.parent.mkdir(0o700, parents=True, exist_ok=True)
            with atomic_write(self._path, unique_temp_path(self._path)) as temp_path:
                temp_path.write_text(json.dumps(self._state))
        except OSError:
            return False
        return True

    @cached_property
    def _path(self) -> Path:
        place = os.getcwd(), os.environ.get("TONDO_HOME"), os.environ.get("TONDO_URL")
        return cache_folder("findings") / f"{_digest(repr(place))}.json"

    @cached_property
    def _state(self) -> Any:
        try:
            for file in self._path.parent.glob("*.json"):
                if self._now - file.stat().st_mtime > _MEMORY_S:
                    file.unlink()
            return json.loads(self._path.read_text())
        except (OSError, ValueError):
            return {"last": [], "shown": {}}


def _digest(text: str) -> str:
    return hashlib.sha256(ascii(text).encode()).hexdigest()[:16]
