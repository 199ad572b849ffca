"""Without a platform, a Ray Data function runs on a temporary Ray, with its requirements."""

from __future__ import annotations

import importlib
from dataclasses import replace
from pathlib import Path
from typing import Any
from zipfile import ZipFile

import pytest

import tondo.features as f
from tests.support.features.derived_lake import LINES, DerivedLake, derived
from tondo.features.durations import DAY

pytestmark = pytest.mark.thorough
WHEEL = {
    "tax_rates.py": "RATE = 7",
    "tax_rates-1.0.dist-info/METADATA": "Metadata-Version: 2.1\nName: tax-rates\nVersion: 1.0\n",
    "tax_rates-1.0.dist-info/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n",
    "tax_rates-1.0.dist-info/RECORD": "",
}


def add_tax(lines: Any) -> Any:
    import ray.data

    folder = ray._private.worker._global_node.get_temp_dir_path()

    class Tax:
        def __call__(self, row: Any) -> Any:
            rate = importlib.import_module("tax_rates").RATE
            return {**row, "x": row["x"] * rate, "folder": folder}

    return lines.map(Tax, num_cpus=2, compute=ray.data.ActorPoolStrategy(size=1))


def test_actors_import_requirements_and_no_files_remain(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with ZipFile(tmp_path / "tax_rates-1.0-py3-none-any.whl", "w") as wheel:
        for name, text in WHEEL.items():
            wheel.writestr(name, text)
    for name in ("PIP_FIND_LINKS", "UV_FIND_LINKS", "XDG_CACHE_HOME"):
        monkeypatch.setenv(name, str(tmp_path))
    for name in ("PIP_NO_INDEX", "UV_OFFLINE"):
        monkeypatch.setenv(name, "1")
    shop = DerivedLake(tmp_path / "lake")
    shop.add([(1, DAY, 2)])
    code = f.RayData(add_tax, inputs=[LINES], requirements=["tax-rates==1.0"])
    shop.derive(replace(derived("FROM lines"), derived=code))
    ((x, folder),) = shop.rows("x folder")
    assert x == 14
    assert not Path(folder).exists()
