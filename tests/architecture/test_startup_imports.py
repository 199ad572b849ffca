"""What every command and every replica loads at its start."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

UNWANTED = ["jsonschema", "python_calamine", "pyarrow.parquet", "tondo.genai_gateway.exchange"]


def test_a_command_does_not_load_the_gateway_or_the_file_readers(root: Path) -> None:
    """The audit log and the quotas are part of each command, and must stay cheap to import."""
    modules = "tondo.app.cli, tondo.app.client.local, tondo.app.projects.operations"
    probe = f"import sys, {modules}; print(*[n for n in {UNWANTED!r} if n in sys.modules])"
    paths = os.pathsep.join([str(root), *sys.path])
    done = subprocess.run(
        [sys.executable, "-c", probe],
        cwd=root,
        env={**os.environ, "PYTHONPATH": paths},
        capture_output=True,
        text=True,
        timeout=120,
        check=True,
    )
    assert done.stdout.split() == []
