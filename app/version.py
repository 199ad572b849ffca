"""Tondo's version, such as ``1.0.0.post20261231143300+4711.g19b29c32``.

After the last release come the time of the commit, the number of commits and the commit's hash. The
time orders builds even from shallow clones, and the number orders commits of the same second.
The build runs this file by itself, so it imports nothing from Tondo.
"""

from __future__ import annotations

import re
import subprocess
import time
from functools import cache
from pathlib import Path

RELEASE = "1.0.0"
BUILT_VERSION_FILE = "app/version.txt"
"""Holds the version in a wheel or a source distribution, which have no Git history."""
_ARCHIVED_COMMIT = "$Format:%ct %H$"  # `git archive` fills this in
_ROOT = Path(__file__).resolve().parents[1]
_HASH_LENGTH = 8


@cache
def current_version() -> str:
    """Returns the version of this code. It ends in ``.dirty`` if tracked files were edited."""
    if (_ROOT / BUILT_VERSION_FILE).exists():
        return (_ROOT / BUILT_VERSION_FILE).read_text().strip()
    history = _git("rev-list", "--timestamp", "HEAD") or _ARCHIVED_COMMIT
    commits = re.findall(r"^(\d+) (\w+)$", history, re.MULTILINE)
    if not commits:
        return RELEASE
    latest = max(int(seconds) for seconds, _ in commits)  # a committer's clock may have been wrong
    stamp = time.strftime("%Y%m%d%H%M%S", time.gmtime(latest))
    suffix = ".dirty" if _git("status", "--porcelain", "--untracked-files=no") else ""
    return f"{RELEASE}.post{stamp}+{len(commits)}.g{commits[0][1][:_HASH_LENGTH]}{suffix}"


@cache
def current_commit() -> str:
    """Returns the short hash of this code's commit, or "unknown"."""
    commit = _git("rev-parse", "HEAD") or current_version().partition(".g")[2]
    return commit[:_HASH_LENGTH] or "unknown"


def _git(*arguments: str) -> str:
    if not (_ROOT / ".git").exists():  # Git would find the repository of a user's project
        return ""
    command = ["git", "--no-optional-locks", "--git-dir=.git", *arguments]
    try:
        return subprocess.run(command, cwd=_ROOT, capture_output=True, text=True, check=True).stdout
    except OSError, subprocess.CalledProcessError:
        return ""
