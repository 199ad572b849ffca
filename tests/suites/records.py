"""When each suite last passed, and how far an unfinished run has come."""

from __future__ import annotations

import json
import subprocess
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from pathlib import Path

RECORD = "tests/suites/passed.json"
RESULTS = ".test-results"


@dataclass(frozen=True)
class Pass:
    """Every test of a suite has passed at ``commit`` or, in a resumed run, at a later one."""

    commit: str
    time: str
    seconds: int


def read_passes(root: Path) -> dict[str, Pass]:
    """The last pass of each suite that has one."""
    entries = json.loads((root / RECORD).read_text())
    return {name: Pass(**fields) for name, fields in entries.items()}


def record_pass(root: Path, name: str, commit: str, seconds: float) -> None:
    """Replaces a suite's last pass."""
    now = datetime.now(UTC).isoformat(timespec="minutes")
    passes = read_passes(root) | {name: Pass(commit, now, round(seconds))}
    entries = {name: asdict(passes[name]) for name in sorted(passes)}
    (root / RECORD).write_text(json.dumps(entries, indent=1) + "\n")


def clean_commit(root: Path) -> str | None:
    """The commit that is checked out, or None if any file but the record differs from it."""
    if _git(root, "status", "--porcelain", "--", ".", f":!{RECORD}"):
        return None
    return _git(root, "rev-parse", "--short=10", "HEAD") or None


def describe_age(root: Path, last_pass: Pass) -> str:
    """The days and commits since a pass. A shallow clone may not have its commit."""
    days = (datetime.now(UTC) - datetime.fromisoformat(last_pass.time)).days
    commits = _git(root, "rev-list", "--count", f"{last_pass.commit}..HEAD") or "?"
    return f"{days} d, {commits} commits"


def _git(root: Path, *arguments: str) -> str:
    done = subprocess.run(["git", *arguments], cwd=root, capture_output=True, text=True)
    return done.stdout.strip() if done.returncode == 0 else ""


class Progress:
    """The attempts at one suite in this clone, since it was last run from the start."""

    def __init__(self, root: Path, name: str) -> None:
        (root / RESULTS).mkdir(exist_ok=True)
        self.passed_tests = root / RESULTS / f"{name}.passed"
        self._path = root / RESULTS / f"{name}.attempts"

    def clear(self) -> None:
        """Forgets all attempts."""
        self.passed_tests.unlink(missing_ok=True)
        self._path.unlink(missing_ok=True)

    def attempts(self) -> list[Attempt]:
        """The attempts, oldest first."""
        entries = json.loads(self._path.read_text()) if self._path.exists() else []
        return [Attempt(**fields) for fields in entries]

    def save(self, attempts: list[Attempt]) -> None:
        """Replaces the attempts."""
        self._path.write_text(json.dumps([asdict(attempt) for attempt in attempts]))


@dataclass
class Attempt:
    """One run of a suite's remaining tests. ``commit`` is None if files had been edited."""

    commit: str | None
    seconds: float = 0.0
    has_passed: bool = False
