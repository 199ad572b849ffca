"""Finds the suites that a change affects.

CI starts from a clean clone, without a base commit to compare with. So passed.json records a
digest of each suite's inputs as they were when it last passed, and a suite is affected while its
inputs differ from those.
"""

from __future__ import annotations

import hashlib
import json
import re
import subprocess
from collections.abc import Iterable, Iterator
from dataclasses import asdict, dataclass
from functools import cached_property
from pathlib import Path, PurePosixPath

from tests.suites.definitions import Suite, matches

RECORD = "tests/suites/passed.json"
_SHARED_INPUTS = ("requirements-dev.lock",)
_RECENT_COMMITS = 500
_IMPORT = re.compile(r"^\s*from (tests[\w.]*) import (\([^)]*\)|.*)", re.MULTILINE)


@dataclass(frozen=True)
class Pass:
    """A successful run of a suite: the digest of its inputs, and how long it took."""

    digest: str
    seconds: int


def read_passes(path: Path) -> dict[str, Pass]:
    """Returns the last pass of each suite in a record, which may not exist yet."""
    entries = json.loads(path.read_text()) if path.exists() else {}
    return {name: Pass(**entry) for name, entry in entries.items()}


def record_pass(path: Path, name: str, latest: Pass) -> None:
    """Updates one suite in a record. Each has a line of its own, so that branches merge."""
    passes = sorted({**read_passes(path), name: latest}.items())
    lines = [f'  "{suite}": {json.dumps(asdict(entry))}' for suite, entry in passes]
    draft = path.with_suffix(".tmp")
    draft.write_text("{\n" + ",\n".join(lines) + "\n}\n")
    draft.replace(path)


def revoke_pass(path: Path, name: str) -> None:
    """Makes a suite count as affected until it passes again. Its time is kept as an estimate."""
    if earlier := read_passes(path).get(name):
        record_pass(path, name, Pass(digest="", seconds=earlier.seconds))


class Checkout:
    """The files of a Git working tree, including changes that are not committed."""

    def __init__(self, root: Path) -> None:
        self.root = root

    @cached_property
    def files(self) -> list[str]:
        """All files that Git does not ignore."""
        listed = self._git("ls-files", "-z", "--cached", "--others", "--exclude-standard")
        return sorted({file for file in listed.split("\0") if (self.root / file).is_file()})

    def test_files(self, suite: Suite) -> list[str]:
        """The files in which pytest looks for the suite's tests."""
        modules = (file for file in self.files if PurePosixPath(file).match("test_*.py"))
        return [file for file in modules if matches(file, suite.files)]

    def inputs(self, suite: Suite) -> set[str]:
        """The source that a suite protects, its tests, their support code, and the lock file."""
        tests = self.test_files(suite)
        folders = {folder for test in tests for folder in PurePosixPath(test).parents}
        patterns = [*suite.protects, *_SHARED_INPUTS, *(f"{f}/conftest.py" for f in folders)]
        return {file for file in self.files if matches(file, patterns)} | self._with_imports(tests)

    def digest(self, suite: Suite) -> str:
        """A hash of the names and contents of the suite's inputs."""
        total = hashlib.sha256()
        for file in sorted(self.inputs(suite)):
            total.update(file.encode() + hashlib.sha256((self.root / file).read_bytes()).digest())
        return total.hexdigest()[:16]

    def age(self, suite: Suite) -> int:
        """How recently the suite's inputs changed: 0 if uncommitted, 1 in HEAD, and so on."""
        inputs = self.inputs(suite)
        ages = (age for age, files in enumerate(self._history) if not inputs.isdisjoint(files))
        return next(ages, len(self._history))

    def revision(self) -> int:
        """A number that grows with each commit."""
        if self._git("rev-parse", "--is-shallow-repository").strip() == "true":
            return int(self._git("log", "-1", "--format=%ct"))
        return int(self._git("rev-list", "--count", "HEAD"))

    @cached_property
    def _history(self) -> list[list[str]]:
        """The files changed in the working tree, and then in each commit, newest first."""
        uncommitted = self._git("diff", "--name-only", "HEAD")
        untracked = self._git("ls-files", "--others", "--exclude-standard")
        log = self._git("log", f"-{_RECENT_COMMITS}", "--name-only", "--format=%x00")
        return [changed.splitlines() for changed in (uncommitted + untracked + log).split("\0")]

    def _with_imports(self, tests: Iterable[str]) -> set[str]:
        reached: set[str] = set()
        pending = list(tests)
        while pending:
            file = pending.pop()
            if file not in reached and (self.root / file).is_file():
                reached.add(file)
                # A conftest.py imports the servers of all suites.
                if not file.endswith("conftest.py"):
                    pending += _imported_files((self.root / file).read_text())
        return reached

    def _git(self, *arguments: str) -> str:
        command = ["git", "-c", "core.quotePath=off", *arguments]
        return subprocess.check_output(command, cwd=self.root, text=True)


def _imported_files(source: str) -> Iterator[str]:
    """The files under tests/ that a module may import. Some of them may not exist."""
    for module, names in _IMPORT.findall(source):
        path = module.replace(".", "/")
        yield f"{path}.py"
        yield from (f"{path}/{name}.py" for name in re.findall(r"\w+", names))
