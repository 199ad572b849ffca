"""A step runs again if anything that it depends on has changed, and only then."""

from __future__ import annotations

import os
import runpy
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from tests.support.training.learnable_flights import (
    START,
    flights_model,
    flights_plan,
    write_flights,
)
from tests.support.training.trained import tried_here
from tondo.features import ref
from tondo.features.errors import BadInput
from tondo.features.testing import ManualClock
from tondo.training import Metric, custom_model
from tondo.training.artifacts import LocalArtifacts
from tondo.training.caching import keys
from tondo.training.caching.cache import StepCache
from tondo.training.caching.code import CodeTracer, trace_code
from tondo.training.caching.keys import Project
from tondo.training.canvas import CanvasModel, Gates
from tondo.training.dataset import Dataset, TrainingFrame
from tondo.training.gallery import MemoryGallery
from tondo.training.provenance import CodeState
from tondo.training.run import RunPorts, RunResult, run_model, run_steps
from tondo.training.run_inputs import RunInputs
from tondo.training.stepping import CacheContext, Stepper
from tondo.training.steps import RunContext, prepare
from tondo.training.trainers.xgboost import LocalTrainer

ROWS, FOLDERS = 1_000, {}
MODEL = flights_model(ROWS, rounds=3, segments=("origin",))


def shortened(context: RunContext) -> Dataset:
    """A ``prepare`` step that reads a parameter."""
    dataset = prepare(context)
    train, rows = dataset.train, 100 * context.model.parameters["max_depth"]
    cut = replace(
        train, table=train.table[:rows], matrix=train.matrix[:rows], label=train.label[:rows]
    )
    return replace(dataset, train=cut)


def shortened_by_variable(context: RunContext) -> Dataset:
    model = context.model.with_settings({"max_depth": int(os.environ["HUNDREDS"])})
    return shortened(replace(context, model=model))


class Runner:
    """Runs models with one cache over one frame."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.runs = folder, 0
        self.steps = folder / "steps"
        frame = TrainingFrame(flights_plan(), (write_flights(folder / "frame", ROWS),), {})
        self.frames = {"late": frame}
        clock = ManualClock(5)
        store = LocalArtifacts(folder / "artifacts")
        self.ports = RunPorts(MemoryGallery(clock), store, LocalTrainer(), clock)

    def inputs(self, first: str = "", most: int = 1 << 30) -> RunInputs:
        self.runs += 1
        # This file alone: it runs others by their path, so that all beside it would count too.
        project = Project(Path(__file__), (Path(__file__),))
        caching = CacheContext(StepCache(self.steps, most), project, first)
        name = f"run-{self.runs}"
        return RunInputs(name, self.frames, self.folder / name, CodeState(""), caching=caching)

    def run(self, model: CanvasModel) -> RunResult:
        with tried_here():
            return run_model(model, self.inputs(), self.ports)

    def steps_run(self, model: CanvasModel, last: str = "train", first: str = "") -> list[str]:
        """The steps that were not in the cache."""
        return ran(run_steps(model, self.inputs(first), self.ports, last))


def ran(stepper: Stepper | RunResult) -> list[str]:
    steps = stepper.done if isinstance(stepper, Stepper) else stepper.steps
    return [step.name for step in steps if not step.cached]


@pytest.fixture
def runner(tmp_path: Path) -> Runner:
    return Runner(tmp_path)


def test_a_step_that_reads_outside_runs_again_and_only_new_output_repeats_others(
    runner: Runner, monkeypatch: pytest.MonkeyPatch
) -> None:
    model, steps = replace(MODEL, prepare=shortened_by_variable), []
    for hundreds in "223":
        monkeypatch.setenv("HUNDREDS", hundreds)
        steps.append(runner.steps_run(model))
    assert steps == [["prepare", "train"], ["prepare"], ["prepare", "train"]]
    assert runner.steps_run(model, first="train") == ["train"]


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        ("def step(c): return pq.read_table('/data/rates.parquet')", True),
        ("RATES = json.load(open(PATH))\ndef step(c): return RATES", True),
        ("def get(): return requests.get(URL)\ndef step(c): return get()", True),
        ("def step(c): return date.today()", True),
        ("RATES = pd.read_csv(PATH)\ndef step(c): return prepare(c)", False),
        ("class M:\n def predict(s): return s.file.read_text()\ndef step(c): return M", False),
        ("def step(c): print(c.model.parameters.get('x'), file=open(LOG, 'a'))", False),
    ],
)
def test_only_code_that_a_step_reaches_can_read_outside(tmp_path, code, expected):
    (file := tmp_path / "model.py").write_text(code)
    (tracer := CodeTracer([tmp_path])).follow(file, "step")
    assert tracer.code().reads_outside == expected


def test_the_same_run_gives_the_same_version_from_the_cache(runner: Runner) -> None:
    """Nothing runs twice, and package, metrics and columns are those of the first run."""
    model = replace(MODEL, baselines=("late",))
    first, again = runner.run(model), runner.run(replace(model, owner="x", gates=Gates(0.1)))
    steps = ["prepare", "train", "assemble", "validate", "evaluate", "baseline late"]
    assert ran(first) == [*steps, "page", "plot"]
    assert ran(again) == []
    assert again.version.digest == first.version.digest
    assert again.version.metrics == first.version.metrics
    assert again.fitted.curve == first.fitted.curve
    assert (runner.folder / "run-2" / "package" / "manifest.json").exists()


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (lambda m: m, []),
        (lambda m: m.with_settings({"max_depth": 2}), ["train"]),
        (lambda m: replace(m, seed=3), ["train"]),
        (lambda m: m.with_settings({"train_until": START + 60_000_000}), ["prepare", "train"]),
        (lambda m: replace(m, columns={"far": ref("leg:distance")}), ["prepare", "train"]),
        (lambda m: replace(m, prepare=shortened), ["prepare", "train"]),
    ],
)
def test_a_change_repeats_what_depends_on_it(
    runner: Runner, change: Callable[[CanvasModel], CanvasModel], expected: list[str]
) -> None:
    """A parameter of the training does not prepare the data again, a moved window does."""
    runner.steps_run(MODEL)
    assert runner.steps_run(change(MODEL)) == expected


def test_a_step_that_reads_a_parameter_depends_on_it(runner: Runner) -> None:
    """A ``prepare`` of the model's own sees the parameters that it names."""
    model = replace(MODEL, prepare=shortened)
    runner.steps_run(model, "prepare")
    assert runner.steps_run(model, "prepare") == []
    assert runner.steps_run(model.with_settings({"max_depth": 2}), "prepare") == ["prepare"]


def test_a_file_that_a_step_reads_belongs_to_its_code(tmp_path: Path) -> None:
    """A step that opens a file beside its module depends on the content of that file."""
    file, data = tmp_path / "model.py", tmp_path / "days.csv"
    file.write_text(
        "from pathlib import Path\n"
        "DAYS = Path(__file__).with_name('days.csv')\n"
        "def prepare(context):\n    return DAYS.read_text()\n"
        "def train(context, dataset):\n    return dataset\n"
    )
    module = runpy.run_path(str(file))
    digests = []
    for text in ("1\n", "2\n"):
        data.write_text(text)
        steps = (module["prepare"], module["train"])
        digests.append([trace_code(step, file, [tmp_path]).digest for step in steps])
    assert digests[0][0] != digests[1][0]
    assert digests[0][1] == digests[1][1]


def test_a_part_of_a_run_starts_and_ends_where_it_is_told(runner: Runner) -> None:
    """Steps from the first on run anew; those before must be known, and nothing is registered."""
    with pytest.raises(BadInput, match="prepare is not in the cache"):
        runner.steps_run(MODEL, first="train")
    runner.steps_run(MODEL, "prepare")
    assert runner.steps_run(MODEL, "assemble", first="train") == ["train", "assemble"]
    assert runner.steps_run(MODEL, "evaluate") == ["evaluate"]
    assert runner.ports.gallery.list() == ()


def test_a_damaged_output_is_made_again(runner: Runner) -> None:
    """A flipped bit is noticed, told, and gone after the next run."""
    runner.steps_run(MODEL, "prepare")
    (kept,) = runner.steps.iterdir()
    for file in sorted((kept / "files").iterdir())[:1]:
        content = bytearray(file.read_bytes())
        content[len(content) // 2] ^= 1
        file.write_bytes(content)
    stepper = run_steps(MODEL, runner.inputs(), runner.ports, "prepare")
    assert ran(stepper) == ["prepare"]
    assert "damaged" in str(stepper.remarks[0])
    assert runner.steps_run(MODEL, "prepare") == []


def test_the_cache_keeps_to_its_limit(tmp_path: Path) -> None:
    """Beyond the limit, the output that was not used for longest goes first."""
    cache = StepCache(tmp_path, 14_000)
    for number, key in enumerate("abc"):
        cache.put(key, np.zeros(500))
        os.utime(tmp_path / key, (number, number))
    cache.get("a", tmp_path)
    cache.put("d", np.zeros(500))
    assert sorted(path.name for path in tmp_path.iterdir()) == ["a", "c", "d"]
    cache.put("e", np.zeros(5_000))
    assert sorted(path.name for path in tmp_path.iterdir()) == ["a", "c", "d"]


@pytest.mark.thorough
def test_a_step_that_mixes_up_the_times_is_told(runner: Runner) -> None:
    """If a ``prepare`` step lets training rows overlap with later ones, the run warns."""

    def mixed(context: RunContext) -> Dataset:
        dataset = prepare(context)
        return replace(dataset, train=dataset.test)

    warned, quiet = (runner.run(m).remarks for m in (replace(MODEL, prepare=mixed), MODEL))
    assert any("train rows overlap" in str(remark) for remark in warned)
    assert not any("overlap" in str(remark) for remark in quiet)


def test_what_no_file_can_hold_is_not_cached(runner: Runner) -> None:
    """Such a step runs every time, and the run says why."""
    model = replace(MODEL, train=lambda context, dataset: object())
    stepper = run_steps(model, runner.inputs(), runner.ports, "train")
    assert "train is not cached: a value of type object" in str(stepper.remarks[0])


class Constant:
    """The class of a model."""

    def predict(self, rows):
        return np.full(len(rows), 0.5)


def with_files(context, dataset):
    """A ``train`` step that packs the folder that the test names."""
    return custom_model(Constant, dataset, str(FOLDERS["files"]))


def test_a_change_of_a_models_files_repeats_its_training(runner, tmp_path, monkeypatch):
    """Edited, added and removed files all count, although no code or parameter names them."""
    monkeypatch.setattr(
        "tondo.training.trainers.own_code._collect_code_files", lambda own, project: []
    )
    (folder := tmp_path / "files").mkdir()
    monkeypatch.setitem(FOLDERS, "files", folder)
    model = replace(MODEL, train=with_files)
    (folder / "a.txt").write_text("1")
    assert runner.steps_run(model) == ["prepare", "train"]
    for change in (
        lambda: (folder / "a.txt").write_text("2"),
        lambda: (folder / "b.txt").write_text("2"),
        lambda: (folder / "a.txt").unlink(),
    ):
        assert runner.steps_run(model) == []
        change()
        assert runner.steps_run(model) == ["train"]


def test_keys_count_installed_packages_but_not_those_inside_them(tmp_path, monkeypatch):
    """Importing Ray puts the packages that it brings along on the path."""
    fingerprints = [keys.environment_fingerprint.__wrapped__()]
    for package in ("outer-1.dist-info", "outer/vendored/inner-1.dist-info"):
        (tmp_path / package).mkdir(parents=True)
        monkeypatch.syspath_prepend((tmp_path / package).parent)
        fingerprints.append(keys.environment_fingerprint.__wrapped__())
    assert fingerprints[0] != fingerprints[1] == fingerprints[2]


def test_an_edited_metric_repeats_only_the_steps_that_call_it(runner: Runner) -> None:
    """The same function is a further metric first, and then the one for early stopping."""
    file = runner.folder / "project" / "model.py"
    file.parent.mkdir()

    def run(field: str, price: int) -> tuple[list[str], float | None]:
        file.write_text(f"PRICE = {price}\ndef cost(y, p):\n    return PRICE * abs(y - p)\n")
        metric = Metric("cost", per_row=runpy.run_path(str(file))["cost"], better="lower")
        model = replace(MODEL, **{field: metric if field == "metric" else (metric,)})
        inputs = runner.inputs()
        caching = replace(inputs.caching, project=Project(file, (file.parent,)))
        with tried_here():
            result = run_model(model, replace(inputs, caching=caching), runner.ports)
        return [name for name in ran(result) if name != "plot"], result.version.metric("cost")

    runner.run(MODEL)
    steps, value = run("metrics", 1)
    assert steps == ["evaluate", "page"]
    assert run("metrics", 1) == ([], value)
    assert run("metrics", 2) == (["evaluate", "page"], 2 * value)
    run("metric", 2)
    assert run("metric", 3)[0][0] == "train"
