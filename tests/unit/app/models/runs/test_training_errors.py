"""A failed training names the file and line in the user's project."""

from __future__ import annotations

import traceback
from pathlib import Path

import pytest

from tests.conftest import Tondo
from tests.support.app.released_home import unpacked
from tondo.app.errors import TondoError
from tondo.app.models.runs.service.run_folder import as_interruption
from tondo.app.models.runs.service.user_errors import locate_user_errors

pytestmark = pytest.mark.usefixtures("no_plots")

FAMILY = "shop.returned"
HELPER = "def divide(context=None):\n    return 1 / 0  # here\n"
CUSTOM = """
from tondo.training import custom_model

class Own:
    def {method}:
        return 1 / 0  # here

    def {other}:
        return [0.5] * 0

MODEL = replace(MODEL, train=lambda context, dataset: custom_model(Own, dataset))
"""
PREDICT, LOAD = "predict(self, rows)", "load(self, folder)"
STEP = "def fail(*_):\n    raise KeyError('colour')  # here\n\nMODEL = replace(MODEL, {}=fail)\n"
EXIT = "import sys\nMODEL = replace(MODEL, train=lambda *_: sys.exit({}))  # here\n"
APART = "from tondo.training import Resources\n" + (
    "MODEL = replace(MODEL, step_resources={'prepare': Resources(time_limit=600_000_000)})\n"
)
IN_HELPER = "from helper import divide\n"
CASES = {
    "import": ("import missing_module  # here\n", "ModuleNotFoundError"),
    "syntax": ("def (:  # here\n", "invalid syntax"),
    "helper at import": (f"{IN_HELPER}divide()\n", "ZeroDivisionError"),
    "helper in a step": (f"{IN_HELPER}MODEL = replace(MODEL, prepare=divide)\n", "ZeroDivision"),
    "library": (
        "import json\nMODEL = replace(MODEL, prepare=lambda c: json.loads('{'))  # here\n",
        "JSONDecodeError",
    ),
    "prepare": (STEP.format("prepare"), "KeyError: 'colour'"),
    "train": (STEP.format("train"), "KeyError: 'colour'"),
    "exit": (EXIT.format("'no GPU found'"), "SystemExit: no GPU found"),
    "no result": ("MODEL = replace(MODEL, train=lambda *_: None)  # here\n", "returned None"),
}
SLOW_CASES = {
    "exit with 0": (EXIT.format(0), "SystemExit: 0"),
    "no dataset": ("MODEL = replace(MODEL, prepare=lambda _: None)  # here\n", "returned None"),
    "own process": (STEP.format("prepare") + APART, "KeyError: 'colour'"),
    "predict": (CUSTOM.format(method=PREDICT, other=LOAD), "ZeroDivisionError"),
    "load": (CUSTOM.format(method=LOAD, other=PREDICT), "ZeroDivisionError"),
}


@pytest.mark.sampled
@pytest.mark.parametrize(
    "case", [*CASES, *(pytest.param(name, marks=pytest.mark.thorough) for name in SLOW_CASES)]
)
def test_a_failed_training_names_the_line(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, tondo: Tondo, case: str
) -> None:
    """Once, relative to the project, and the same in the record of the run."""
    (code, reason), project = (CASES | SLOW_CASES)[case], unpacked(tmp_path)
    monkeypatch.setenv("TONDO_HOME", str(project / ".tondo"))
    (model,) = project.glob("models/*/model.py")
    model.write_text(f"{model.read_text()}\nfrom dataclasses import replace\n{code}")
    (project / "helper.py").write_text(HELPER)
    file = model if "# here" in code else project / "helper.py"
    line = file.read_text().partition("# here")[0].count("\n") + 1
    failed = tondo("train", FAMILY, "--run-id", "mine")
    error = next(text for text in failed.err.splitlines() if text.startswith("Error: "))
    assert error.startswith(f"Error: {file.relative_to(project)}:{line}: "), failed.err
    assert reason in error
    assert error.count(".py:") == 1
    if "MODEL" in code:  # the others fail before there is a run
        run = tondo("runs", "show", "mine", "-o", "json").data
        assert run["message"] == run["error"]["what"]
        assert run["message"].startswith(error.removeprefix("Error: "))


@pytest.mark.parametrize(
    ("module", "code"),
    [
        ("ray.train", "raise SystemExit(0)"),
        ("model", "try:\n    raise KeyboardInterrupt\nfinally:\n    raise SystemExit(1)"),
    ],
)
def test_an_exit_after_ctrl_c_stays_an_interruption(tmp_path: Path, module: str, code: str) -> None:
    """Ray's signal handler exits from inside the user's step, and so may the step itself."""
    with pytest.raises(SystemExit) as raised, locate_user_errors(tmp_path):
        exec(compile(code, str(tmp_path / "model.py"), "exec"), {"__name__": module})
    assert isinstance(as_interruption(tmp_path, raised.value), KeyboardInterrupt)


def test_a_traceback_from_another_process_is_read(tmp_path: Path) -> None:
    """Ray's tasks and Train's workers send theirs as the text of the error."""
    try:
        exec(compile(f"{HELPER}divide()", str(tmp_path / "helper.py"), "exec"), {})
    except ZeroDivisionError:
        text = f"Training failed due to worker errors:\n{traceback.format_exc()}"
    with pytest.raises(TondoError) as raised, locate_user_errors(tmp_path):
        raise RuntimeError(text)
    assert raised.value.what == "helper.py:2: ZeroDivisionError: division by zero"


def test_errors_of_the_platform_are_not_blamed_on_the_user(tmp_path: Path) -> None:
    """Nor are those of packages that are installed inside the project's folder."""
    installed = str(tmp_path / ".venv/lib/site-packages/tondo/run.py")
    with pytest.raises(ZeroDivisionError), locate_user_errors(tmp_path):
        exec(compile("1 / 0", installed, "exec"), {})
