"""Finds the suites that a change affects.

CI starts from a clean clone, without a base commit to compare with. So passed.json records a
digest of each suite's inputs as they were when it last passed, and a suite is affected while its
inputs differ from those.
"""

from __future__ import annotations

import ast
import hashlib
import json
import os
import posixpath
import re
import subprocess
from collections.abc import Iterable, Iterator
from dataclasses import asdict, dataclass
from functools import cache, cached_property
from itertools import accumulate, takewhile
from pathlib import Path, PurePosixPath

from tests.suites.definitions import DEFINITIONS, QUICK, Suite, load_suites, matches

RECORD = "tests/suites/passed.json"
_SHARED_INPUTS = ("pyproject.toml", "*pytest.ini", "*pytest.toml", "requirements-dev.lock")
_BUILD_INPUTS = ("requirements*.lock", "hatch_build.py", "*/*.c", DEFINITIONS)
_RECENT_COMMITS = 500
_TEST_MODULE = re.compile(r"(^|/)(test_[^/]*|[^/]*_test)\.py$")  # as in pytest


class CheckoutError(Exception):
    """The working tree or the environment cannot be used as it is. The message has a hint."""


@dataclass(frozen=True)
class Pass:
    """A successful run of a suite: the digest of its inputs, and how long it took."""

    digest: str
    seconds: int


def read_passes(path: Path) -> dict[str, Pass]:
    """Returns the last pass of each suite in a record, which may not exist yet."""
    try:
        entries = json.loads(path.read_text()) if path.exists() else {}
    except json.JSONDecodeError as error:
        raise CheckoutError(
            f"{path} is not valid JSON: {error}. Hint: after a merge conflict, keep the side "
            "with an empty digest, which records a failure, or else either side."
        ) from None
    return {name: Pass(**entry) for name, entry in entries.items()}


def record_pass(path: Path, name: str, latest: Pass) -> None:
    """Updates one suite in a record. Git can merge updates of different suites."""
    passes = {suite: asdict(entry) for suite, entry in (read_passes(path) | {name: latest}).items()}
    draft = path.with_suffix(".tmp")
    draft.write_text(json.dumps(passes, indent=2, sort_keys=True) + "\n")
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
        paths = {file: self.root / file for file in listed.split("\0")}
        return sorted(file for file, path in paths.items() if path.is_file() or path.is_symlink())

    def test_files(self, suite: Suite) -> list[str]:
        """The files in which pytest looks for the suite's tests."""
        modules = (file for file in self.files if _TEST_MODULE.search(file))
        return [file for file in modules if matches(file, suite.files)]

    def inputs(self, suite: Suite) -> set[str]:
        """The source that a suite protects, its tests, what they import, and the dependencies."""
        tests = self.test_files(suite)
        folders = {folder for test in tests for folder in PurePosixPath(test).parents}
        conftests = [str(folder / "conftest.py") for folder in folders]
        servers = [f"tests/servers/{server}.py" for server in suite.servers]
        patterns = [*suite.protects, *_SHARED_INPUTS]
        listed = {file for file in self.files if matches(file, patterns)} - {RECORD}
        return listed | self._with_imports([*tests, *conftests, *servers])

    def digest(self, suite: Suite) -> str:
        """A hash of how the suite runs, and of the names, modes and contents of its inputs."""
        selection = (self.test_files(suite), suite.mark, suite.rerun, self._claimed_earlier(suite))
        conditions = (suite.examples, suite.environment, suite.workers)
        total = hashlib.sha256(repr((selection, conditions)).encode())
        for file in sorted(self.inputs(suite)):
            path = self.root / file
            total.update(f"{file} {os.access(path, os.X_OK)}".encode())
            total.update(hashlib.sha256(_content(path)).digest())
        return total.hexdigest()[:16]

    def dependencies(self) -> list[bytes]:
        """The contents of the files that a run installs, compiles or reads once, at its start."""
        patterns = _SHARED_INPUTS + _BUILD_INPUTS
        return [_content(self.root / file) for file in self.files if matches(file, patterns)]

    def modified_times(self, suite: Suite) -> dict[str, int]:
        """When each input was written or moved. Unlike the digest, this shows an undone change."""
        files = self.inputs(suite) | {DEFINITIONS}
        return {file: (self.root / file).lstat().st_ctime_ns for file in files}

    def untracked_folders(self) -> list[Path]:
        """The topmost folders without a tracked file, including those that Git ignores."""
        listed = self._git("ls-files", "-z", "--others", "--directory").split("\0")
        return [self.root / path for path in listed if path.endswith("/")]

    def age(self, suite: Suite) -> int:
        """How recently the suite's inputs changed: 0 if uncommitted, 1 in HEAD, and so on."""
        deleted = {file for file in self._deleted if matches(file, suite.protects)}
        inputs = self.inputs(suite) | deleted
        ages = (age for age, files in enumerate(self._history) if not inputs.isdisjoint(files))
        return next(ages, len(self._history))

    def revision(self) -> int:
        """A number that grows with each commit or merge."""
        if self._git("rev-parse", "--is-shallow-repository").strip() == "true":
            return int(self._git("log", "-1", "--format=%ct"))
        return int(self._git("rev-list", "--first-parent", "--count", "HEAD"))

    @cached_property
    def _history(self) -> list[list[str]]:
        """The files changed in the working tree, and then in each commit, newest first."""
        uncommitted = self._git("diff", "--no-renames", "--name-only", "HEAD")
        untracked = self._git("ls-files", "--others", "--exclude-standard")
        log = self._git(
            "log", f"-{_RECENT_COMMITS}", "--no-renames", "--name-only", "--format=%x00"
        )
        return [changed.splitlines() for changed in (uncommitted + untracked + log).split("\0")]

    @cached_property
    def _deleted(self) -> set[str]:
        return set().union(*self._history).difference(self.files)

    @cached_property
    def _suites(self) -> dict[str, Suite]:
        return load_suites(self.root)

    def _claimed_earlier(self, suite: Suite) -> list[tuple[str, str | None]]:
        """The suite's files from which an earlier suite takes tests, with that suite's mark."""
        if suite.rerun:
            return []
        earlier = takewhile(lambda other: other.name != suite.name, self._suites.values())
        owners = [other for other in earlier if other.name != QUICK and not other.rerun]
        files = self.test_files(suite)
        return [(file, each.mark) for each in owners for file in files if matches(file, each.files)]

    def _with_imports(self, tests: Iterable[str]) -> set[str]:
        """Follows imports through tests/, and one step into the source.

        Going further would reach nearly all of the source from every suite.
        """
        reached: set[str] = set()
        pending, existing = list(tests), set(self.files)
        while pending:
            file = pending.pop()
            if file not in reached and file in existing:
                reached.add(file)
                if file.startswith("tests/") or _TEST_MODULE.search(file) or _is_conftest(file):
                    pending += _imported_files(file, (self.root / file).read_bytes())
        return reached

    def _git(self, *arguments: str) -> str:
        command = ["git", "-c", "core.quotePath=off", *arguments]
        try:
            return subprocess.check_output(command, cwd=self.root, text=True)
        except (OSError, subprocess.CalledProcessError):
            raise CheckoutError(
                f"Git cannot read {self.root}, and suites need a clone. "
                "Hint: without one, name the tests: .venv/bin/pytest tests/unit/app/alerts"
            ) from None


def _content(path: Path) -> bytes:
    """A file's bytes, or the target of a link to a folder."""
    return path.read_bytes() if path.is_file() else bytes(path.readlink())


def _is_conftest(file: str) -> bool:
    return PurePosixPath(file).name == "conftest.py"


def _imported_files(file: str, source: bytes) -> Iterator[str]:
    """The files of this repository that a module may import. Some of them may not exist."""
    # The fixtures of a conftest.py import the servers of all suites, each only when it is used.
    for node in _imports_in(source, in_functions=not _is_conftest(file)):
        package: list[str] = []
        if isinstance(node, ast.ImportFrom):
            package += file.split("/")[: -node.level] if node.level else []
            package += node.module.split(".") if node.module else []
        for alias in node.names:
            parts = [*package, *alias.name.split(".")]
            if parts[0] == "tondo":  # its packages are the folders at the top
                yield "tondo.py"
                del parts[0]
            for path in accumulate(parts, posixpath.join):
                yield from (f"{path}.py", f"{path}/__init__.py")


@cache
def _imports_in(source: bytes, in_functions: bool) -> list[ast.Import | ast.ImportFrom]:
    try:
        pending: list[ast.AST] = [ast.parse(source)]
    except SyntaxError:  # pytest will report it
        return []
    imports = []
    while pending:
        node = pending.pop()
        if isinstance(node, ast.Import | ast.ImportFrom):
            imports.append(node)
        elif isinstance(node, ast.If) and ast.unparse(node.test) == "TYPE_CHECKING":
            pending += node.orelse
        elif in_functions or not isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            pending += ast.iter_child_nodes(node)
    return imports
