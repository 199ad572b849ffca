"""Tondo as a user has it: installed from its wheel, beside the user's own packages."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.app.installation import REPLICA, Installation, installed, wait_until
from tests.support.app.readme import (
    check_answers,
    deploy_and_predict,
    readme_block,
    type_line,
    write_orders,
)
from tests.support.environments import LOCKED, PRINT_IS_COMPILED, create_environment, run_outside
from tests.support.paths import ROOT

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(1200)]

OTHER = """
[build-system]
requires = ["hatchling==1.33.0"]
build-backend = "hatchling.build"
[project]
name = "somebody-elses"
version = "1.0"
[tool.hatch.build.targets.wheel]
packages = ["features"]
"""


@pytest.fixture(scope="module")
def python(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> str:
    """An environment with the locked versions, and another distribution's package ``features``."""
    folder = tmp_path_factory.mktemp("user")
    (folder / "other" / "features").mkdir(parents=True)
    (folder / "other" / "features" / "__init__.py").write_text("OWNER = 'somebody else'\n")
    (folder / "other" / "pyproject.toml").write_text(OTHER)
    wanted = f"{LOCKED} {wheel} {folder}/other"
    return create_environment(folder / "env", wanted)


@pytest.fixture(scope="module")
def shop(python: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Installation]:
    """The README's project, with folders that are named like packages of Tondo's."""
    folder = tmp_path_factory.mktemp("work")
    write_orders(folder)
    with installed(folder, python) as made:
        type_line(made, readme_block("sh")[0])
        project = Installation(made.environment, folder / "shop", python)
        for name in ("app", "features", "training"):
            (project.folder / name).mkdir()
            (project.folder / name / "days.py").write_text("MONTH = 30\n")
        definitions = project.folder / "definitions.py"
        text = definitions.read_text().replace("f.days(30)", "f.days(MONTH)")
        definitions.write_text(
            text.replace("import tondo", "from app.days import MONTH\nimport tondo", 1)
        )
        model = project.folder / "models/returned/model.py"
        model.write_text(f"import training.days\n{model.read_text()}")
        yield project


@pytest.fixture(scope="module")
def printed(shop: Installation) -> list[str]:
    """What the README's other commands print, typed in the project's folder."""
    return deploy_and_predict(shop)


def test_the_first_screen_leads_to_an_answer(shop: Installation, printed: list[str]) -> None:
    """The README's commands give a prediction of a model for tables of one's own."""
    check_answers(shop, printed)


def test_processes_start_when_they_are_needed(shop: Installation, printed: list[str]) -> None:
    """The control API with the platform, a second replica for a model of tier 2."""
    api = "ServeReplica:tondo-api:Api"
    assert (len(shop.pids(REPLICA)), len(shop.pids(api))) == (1, 1)
    with shop.client() as client:
        assert client.get("/api/v1/me", timeout=120).status_code == 200
    project = shop.folder / "project.yaml"
    project.write_text(f"{project.read_text()}spec: {{tier: 2}}\n")
    shop.tondo("apply", ".", "--yes")
    wait_until(lambda: len(shop.pids(REPLICA)) == 2, 180, "a second replica runs")


def test_it_trains_by_rays_own_job_command(shop: Installation, printed: list[str]) -> None:
    """The user's folder goes along, and the versions of the job's own environment win."""
    told = shop.run(shop.python, "-m", "tondo", "up").stderr
    exports = dict(word.split("=") for word in told.split() if word.startswith("RAY_"))
    job = Installation({**shop.environment, **exports}, shop.folder, shop.python)
    env = json.dumps({"pip": ["tzdata==2025.1"]})
    show = "import tzdata, tondo.features; print('tzdata is', tzdata.__version__)"
    submit = ("ray", "job", "submit", "--working-dir", ".")
    done = job.run(*submit, "--runtime-env-json", env, "--", "python", "-c", show)
    assert "tzdata is 2025.1" in done.stdout, f"{done.stdout}\n{done.stderr}"
    done = job.run(*submit, "--", "tondo", "train", "shop.returned", "--set", "rounds=5")
    assert done.returncode == 0, f"{done.stdout}\n{done.stderr}"
    assert [row["version"] for row in shop.data("models", "list")] == [1, 2]


def test_a_package_of_somebody_elses_stays_theirs(python: str, tmp_path: Path) -> None:
    """Their ``features`` is imported by that name; ours is ``tondo.features``."""
    code = (
        "import features, importlib.util as util, tondo.features\n"
        "print(features.OWNER, util.find_spec('training'), tondo.features.Entity.__module__)"
    )
    assert _run(python, code, tmp_path) == "somebody else None tondo.features.definitions.sources"


def test_only_what_a_command_needs_is_installed(python: str, tmp_path: Path) -> None:
    """Settings, templates, the console and the example are inside; C and tests are not."""
    code = "import tondo, pathlib; print(pathlib.Path(tondo.__file__).parent)"
    folder = Path(_run(python, code, tmp_path))
    kinds = {file.suffix for file in folder.rglob("*") if file.is_file()} - {".pyc", ".txt"}
    assert kinds == {
        "",
        ".cfg",
        ".html",
        ".ipynb",
        ".js",
        ".json",
        ".lock",
        ".py",
        ".pyi",
        ".service",
        ".sh",
        ".so",
        ".sql",
        ".toml",
        ".tpl",
        ".typed",
        ".yaml",
        ".yml",
    }
    assert sorted(file.name for file in folder.rglob("*.txt")) == ["NOTES.txt", "version.txt"]
    assert (folder / "examples/flights/definitions.py").exists()
    assert (folder / "configs/base.yaml").exists()
    assert (folder / "features/extensions/checksums").exists()
    assert not [file for file in folder.parent.glob("t*") if file.name == "tests"]
    planned = _command(python, tmp_path, "plan", str(folder / "examples/flights"))
    assert "ModelFamily/flights.arrival_delay" in planned
    assert _run(python, "import tondo; print(tondo.__version__)", tmp_path) == _command(
        python, tmp_path, "--version"
    ).removeprefix("tondo ")


def test_the_hot_paths_are_compiled(python: str, tmp_path: Path) -> None:
    assert _run(python, PRINT_IS_COMPILED, tmp_path) == "True"


@pytest.mark.newest_versions
def test_the_lowest_versions_will_do(wheel: Path, tmp_path: Path) -> None:
    """Every range in the metadata begins with a version that trains and answers."""
    ranges = f"{ROOT}/pyproject.toml"  # of a wheel's own, uv would install the highest versions
    wanted = f"--resolution lowest-direct -r {ranges} {wheel}"
    lowest = create_environment(tmp_path / "env", wanted)
    code = """
from datetime import UTC, datetime
import tondo
store = tondo.open()
store.apply("shop")
for name in ("orders", "returns"):
    store.ingest(name, f"shop/data/{name}.csv")
made = store.train("shop.returns", local=True, promote=True, rounds=5)
for view in ("buying", "returning"):
    store.materialize(view)
rows = store.create_set(
    [{"customer_id": "c1", "amount": 20.0, "items": 2, "event_time": datetime.now(UTC)}],
    "return_risk",
)
found = store.get("return_risk", {"customer_id": "c1"}, request={"amount": 20.0, "items": 2})
print(made["version"], rows.rows, found["states"]["basket__amount"])
"""
    _command(lowest, tmp_path, "init", "shop")
    assert _run(lowest, code, tmp_path) == "1 1 value"
    (tmp_path / "released").mkdir()
    program = str(ROOT / "tests" / "released" / "program" / "run.py")
    assert '"basket__against_usual": 2.0' in run_outside(tmp_path / "released", lowest, program)


def _command(python: str, folder: Path, *arguments: str) -> str:
    return run_outside(folder, python, "-m", "tondo", *arguments)


def _run(python: str, code: str, folder: Path) -> str:
    return run_outside(folder, python, "-c", code)
