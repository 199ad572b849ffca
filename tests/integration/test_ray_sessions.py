"""Ray's logs and spilled objects stay private, although its workers open their folders."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.support.offline import offline_home
from tests.support.paths import ROOT

pytestmark = [pytest.mark.thorough, pytest.mark.newest_ray]

PROGRAM = """
import sys, ray
from pathlib import Path
from tests.support.other_users import open_files
from tondo.features.system.ray_internals.start import start_private_ray
folder = Path(sys.argv[1])
with start_private_ray(num_cpus=1, object_store_memory=80_000_000, _temp_dir=str(folder)):
    ray.get(ray.remote(lambda: print("a row")).remote())
    rows = [ray.put(b"a row" * 10_000_000) for _ in range(3)]
    assert any(file.is_file() for file in folder.glob("session_latest/spilled/*/*"))
    assert [file for file in open_files(folder) if b"a row" in file.read_bytes()] == []
"""


def test_logs_and_spilled_objects_of_this_and_earlier_sessions_are_private(tmp_path: Path):
    inherited = {k: v for k, v in os.environ.items() if not k.startswith("RAY_")}
    variables = inherited | offline_home(tmp_path) | {"RAY_AUTH_MODE": "token"}
    # Paths of Unix sockets may have 107 bytes: pytest's own temporary folders are too deep.
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        for name in ("logs", "ray_spilled_objects_1"):
            (earlier := Path(folder, "session_2026", name)).mkdir(parents=True)
            (earlier / "file").write_text("a row")
        command = [sys.executable, "-c", PROGRAM, folder]
        subprocess.run(command, env=variables, cwd=ROOT, umask=0, check=True)
