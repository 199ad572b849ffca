"""Only stored code can import ``tondo.features`` as ``features``."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.features.function_sources import spec_from_source, temporary_functions
from tests.support.paths import ROOT
from tondo.app.errors import DefinitionError
from tondo.app.projects.apply.service.loading.execution import run_file
from tondo.features.user_code.calls import call_row
from tondo.features.user_code.child.short_names import PACKAGES

FUNCTION = """import tondo.features as f

@f.function
def week(x: int) -> int:
    from features.durations import DAY
    return 7 * DAY

week(f.col("x"))
"""


def test_a_stored_function_imports_a_short_name(tmp_path: Path) -> None:
    spec = spec_from_source("def run(x):\n    from features.durations import DAY\n    return DAY")
    with temporary_functions(tmp_path):
        assert list(call_row(spec, ("int",), [1])) == [86_400_000_000]


@pytest.mark.parametrize(
    "code", ["import features", "from features.durations import DAY", FUNCTION]
)
def test_a_project_file_is_told_the_full_name(tmp_path: Path, code: str) -> None:
    """Also beside a folder of data with that name."""
    (tmp_path / "features").mkdir()
    (tmp_path / "definitions.py").write_text(code)
    with pytest.raises(DefinitionError, match=r"definitions\.py:\d") as error:
        run_file(tmp_path / "definitions.py")
    assert "Write tondo.features for features." in error.value.hint


@pytest.mark.parametrize("package", sorted(PACKAGES))
def test_a_checkouts_folder_is_not_imported_a_second_time(package: str) -> None:
    command = [sys.executable, "-c", f"import {package}"]
    process = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert f"import tondo.{package} instead of {package}" in process.stderr
