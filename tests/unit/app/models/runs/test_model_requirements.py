"""A model's requirements reach its file, its steps and its workers."""

from __future__ import annotations

import pickle
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from zipfile import ZipFile

import pytest

from tests.support.app.promotion_lab import Lab
from tests.support.training.killed_search import made_job
from tondo.app.errors import BadInput, DefinitionError
from tondo.app.projects.apply import load_model
from tondo.training import Metric
from tondo.training.requirements import activate_requirements, check_loaded_versions

pytestmark = pytest.mark.thorough
STEP = """import fare_rules
from tondo.training import steps

def train(context, dataset):
    context.log(0, rate=fare_rules.rate())
    return steps.train(context, dataset)
"""
FLIGHTS = "from tests.support.training.learnable_flights import flights_model\n"


@pytest.fixture(autouse=True)
def wheels(tmp_path, monkeypatch):
    for version in (1, 2):
        info = f"fare_rules-{version}.0.dist-info"
        files = {
            "fare_rules.py": f"def rate(label=0, prediction=0):\n    return {version}\n",
            f"{info}/METADATA": f"Metadata-Version: 2.1\nName: fare-rules\nVersion: {version}.0\n",
            f"{info}/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n",
            f"{info}/RECORD": "",
        }
        with ZipFile(tmp_path / f"fare_rules-{version}.0-py3-none-any.whl", "w") as wheel:
            for name, text in files.items():
                wheel.writestr(name, text)
    for name in ("PIP_FIND_LINKS", "UV_FIND_LINKS", "XDG_CACHE_HOME"):
        monkeypatch.setenv(name, str(tmp_path))
    for name in ("PIP_NO_INDEX", "UV_OFFLINE"):
        monkeypatch.setenv(name, "1")
    monkeypatch.setattr(sys, "path", [*sys.path])
    yield
    sys.modules.pop("fare_rules", None)


def test_a_file_that_imports_its_requirement_is_applied_and_trained_in_another_process(tmp_path):
    lab = Lab(tmp_path / "lab")
    lab.edit(options='train=train, requirements=PINS, step_resources={"train": Resources()}')
    file = lab.project / "models/m/model.py"
    file.write_text(f'{STEP}PINS = ["Fare_Rules==2.0"]\n{file.read_text()}')
    lab.store.apply(lab.project)
    run = lab.train()
    assert lab.store.curves(run)["rate"][0] == 2
    assert run["environment"]["fare-rules"] == "2.0"


def test_computed_requirements_serve_imports_in_functions_only(tmp_path):
    model = "MODEL = flights_model(requirements=[f'fare-rules=={1.0}'])\n"
    (file := tmp_path / "model.py").write_text(f"{FLIGHTS}import fare_rules\n{model}")
    with pytest.raises(DefinitionError, match=r"model\.py:2: No module .*\n.*Write them out"):
        load_model(file)
    file.write_text(FLIGHTS + model)
    load_model(file)
    assert __import__("fare_rules").rate() == 1


@pytest.mark.parametrize(
    ("pin", "message"),
    [("fare-rules", "no exact version"), ("fare-rules==3", "cannot be installed")],
)
def test_a_bad_requirement_is_refused(tmp_path, pin, message):
    (file := tmp_path / "model.py").write_text(
        f"{FLIGHTS}MODEL = flights_model(requirements=[{pin!r}])"
    )
    with pytest.raises(DefinitionError, match=message):
        load_model(file)


def test_a_worker_has_the_packages_before_it_unpickles_the_jobs_code(tmp_path):
    requirements = activate_requirements(["fare-rules==1.0"])
    metric = Metric("rate", per_row=__import__("fare_rules").rate, better="lower")
    job = replace(made_job(tmp_path), metric=metric, requirements=requirements)
    code = "import pickle, sys; print(pickle.load(sys.stdin.buffer).metric.function())"
    output = subprocess.check_output([sys.executable, "-c", code], input=pickle.dumps(job))
    assert output.strip() == b"1"


@pytest.mark.parametrize("installer", ["uv", "pip"])
def test_only_the_dependencies_that_the_platform_lacks_are_installed(
    tmp_path, monkeypatch, installer
):
    if installer == "pip":
        monkeypatch.setattr("shutil.which", lambda *_, **__: None)
    needs = "Requires-Dist: numpy\nRequires-Dist: fare-rules<2\n"
    with ZipFile(tmp_path / "fares-1-py3-none-any.whl", "w") as wheel:
        metadata = f"Metadata-Version: 2.1\nName: fares\nVersion: 1\n{needs}"
        wheel.writestr("fares-1.dist-info/METADATA", metadata)
        wheel.writestr("fares-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
        wheel.writestr("fares-1.dist-info/RECORD", "")
    activate_requirements(["fares==1"])
    installed = {each.stem for each in Path(sys.path[0]).glob("*.dist-info")}
    assert installed == {"fares-1", "fare_rules-1.0"}


def test_another_version_is_refused_only_once_it_is_imported():
    first, second = ["fare-rules==1.0"], ["fare-rules==2.0"]
    for requirements in (second, first):
        check_loaded_versions("p.m", activate_requirements(requirements))
    assert __import__("fare_rules").rate() == 1
    with pytest.raises(BadInput, match=r"already imported version 1\.0"):
        check_loaded_versions("p.m", activate_requirements(second))
