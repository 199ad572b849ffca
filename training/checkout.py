"""The Git state of a project, which travels with its copies."""

from __future__ import annotations

import subprocess
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

import orjson

_CHECKOUT_FILE = ".tondo-checkout.json"


@dataclass(frozen=True, slots=True)
class Checkout:
    """The Git state of a project. ``commit`` is empty if Git does not track it.

    Attributes:
        changed: The files and folders that differ from the commit or are not in it.
        bundle: The digest of the stored code that the project was unpacked from, if any.
    """

    commit: str = ""
    changed: Sequence[str] = ()
    bundle: str = ""

    def is_dirty(self, files: Iterable[str]) -> bool:
        """Whether any of the files, relative to the project, is not as in the commit."""
        changed = {*map(PurePosixPath, self.changed)}
        paths = map(PurePosixPath, files)
        return not self.commit or any(changed.intersection([p, *p.parents]) for p in paths)


def read_checkout(project: Path) -> Checkout:
    """Returns a project's Git state, or the one that was saved when the project was copied."""
    if checkout := saved_checkout(project):
        return checkout
    prefix, _, commit = (_run_git(project, "rev-parse", "--show-prefix", "HEAD") or "").rpartition(
        "\n"
    )
    if not commit or not _run_git(project, "ls-files"):  # a repository around it may ignore it
        return Checkout()
    options = ("--porcelain", "-z", "--no-renames", "--ignored", "--untracked-files=normal")
    status = _run_git(project, "status", *options, "--", ".")
    entries = (each[3:].removeprefix(prefix) for each in (status or "").split("\0") if each)
    return Checkout(
        commit, ["."] if status is None else [e for e in entries if "__pycache__" not in e]
    )


def saved_checkout(project: Path) -> Checkout | None:
    """Returns what ``save_checkout`` recorded in a project, if anything."""
    with suppress(OSError, TypeError, ValueError, KeyError):
        data = orjson.loads((project / _CHECKOUT_FILE).read_bytes())
        return Checkout(str(data["commit"]), [*map(str, data["changed"])], str(data["bundle"]))
    return None


def save_checkout(project: Path, checkout: Checkout) -> Path:
    """Records the Git state in a copy of a project, and returns the file."""
    path = project / _CHECKOUT_FILE
    path.unlink(missing_ok=True)
    path.write_bytes(orjson.dumps(checkout))
    return path


def _run_git(directory: Path, *arguments: str) -> str | None:
    """Runs a Git command and returns its output, or None if it fails."""
    command = ["git", "--no-optional-locks", "-C", str(directory), *arguments]
    try:
        result = subprocess.run(command, capture_output=True, timeout=20, check=True)
    except OSError, subprocess.SubprocessError:
        return None
    return result.stdout.decode(errors="replace").rstrip("\n")
