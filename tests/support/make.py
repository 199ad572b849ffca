"""Runs targets of the repository's Makefile."""

import subprocess
import sys

from tests.support.paths import ROOT


def make(*arguments: str) -> None:
    python = f"PYTHON={sys.executable}"
    done = subprocess.run(
        ["make", "-s", python, *arguments], cwd=ROOT, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, f"{done.stdout}\n{done.stderr}"
