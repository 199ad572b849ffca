"""Runs an installation's ``tondo init`` on a problem, trains the project and scores it."""

from __future__ import annotations

import json
import os
import resource
import shutil
import subprocess
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import pandas as pd

from tondo.examples.bench.init.baseline import lightgbm_error, naive_error
from tondo.examples.bench.init.history import LABEL, TIME, parse_times
from tondo.examples.bench.init.leaks import find_leaks
from tondo.examples.bench.init.results import Attempt, Result, Score
from tondo.examples.bench.init.tasks import PART, DifferentRowsError, Problem

_TRAINING_SCRIPT = Path(__file__).parents[1] / "arms" / "train_project.py"
_TIMEOUT_S = 900


@dataclass(frozen=True, slots=True)
class Runner:
    """Measures the executable ``tondo``, and keeps its output and projects in ``out``."""

    tondo: Path
    cache: Path
    out: Path
    train: bool

    def run(self, problem: Problem) -> Result:
        """Tries a problem, and retries with its answer if the first project is not usable."""
        folder = self.out / problem.name
        shutil.rmtree(folder, ignore_errors=True)
        attempts = [self._attempt(problem, problem.options, folder / "first")]
        if attempts[0].failure and problem.answer:
            options = f"{problem.options} {problem.answer}"
            attempts.append(self._attempt(problem, options, folder / "answered"))
        return Result(problem.name, attempts)

    def _attempt(self, problem: Problem, options: str, folder: Path) -> Attempt:
        folder.mkdir(parents=True)
        files = [Path(shutil.copy(path, folder)).name for path in problem.write_files(self.cache)]
        command = [str(self.tondo), "init", "project", "--data", *files, *options.split()]
        cpu_before = _child_cpu_s()
        succeeded, output = _run_logged(command, folder, folder / "init.txt")
        attempt = Attempt(
            options=options,
            created=succeeded,
            cpu_s=round(_child_cpu_s() - cpu_before, 2),
            lines=len(output.splitlines()),
            words=len(output.split()),
        )
        if not succeeded:
            has_crashed = "Traceback" in output or not output
            return replace(attempt, failure="crashed" if has_crashed else "refused")
        models = "".join(path.read_text() for path in folder.glob("project/models/*/model.py"))
        if problem.needs_time_split and "RandomSplit(" in models:
            return replace(attempt, failure="split at random")
        if not self.train:
            return attempt
        command = [str(self.tondo.with_name("python")), "-P", str(_TRAINING_SCRIPT), str(folder)]
        if not _run_logged(command, folder / "project", folder / "train.txt")[0]:
            return replace(attempt, failure="training failed")
        return score_attempt(problem, attempt, folder, self.cache)


def score_attempt(problem: Problem, attempt: Attempt, folder: Path, cache: Path) -> Attempt:
    """Adds the score of the model that was trained in ``folder``, or why it is not usable."""
    run = json.loads((folder / "run.json").read_text())
    metric = "logloss" if problem.task.is_binary else "rmse"
    if metric not in run["metrics"]:
        return replace(attempt, failure="wrong kind of prediction")
    parts = [
        pd.read_parquet(folder / f"{part}.parquet").assign(**{PART: part})
        for part in ("train", "validate", "test")
    ]
    data = pd.concat(parts, ignore_index=True)
    spine = data[[*run["spine_columns"], PART]].rename(columns={"__label": LABEL})
    spine[TIME] = parse_times(spine.pop(run["time_column"]))
    tables = problem.read_tables(cache)
    try:
        examples = problem.task.examples(tables, spine, problem.leaks)
    except DifferentRowsError as error:
        return replace(attempt, failure=str(error))
    rows = examples.rows
    if problem.needs_time_split:
        times = rows[TIME].groupby(rows[PART])
        if (times.get_group("test") < times.get_group("train").max()).mean() > 0.02:
            return replace(attempt, failure="split by another time")
    columns = {name for table in tables.values() for name in table}
    inputs = data.drop(columns=[*run["spine_columns"], PART]).loc[rows.index]
    if leaks := find_leaks(problem.leaks, columns, run["plan"], rows, inputs):
        return replace(attempt, failure=f"leaks {', '.join(leaks)}")
    score = Score(
        metric=metric,
        error=run["metrics"][metric],
        lightgbm=lightgbm_error(examples, problem.naive, problem.task.is_binary, cache),
        naive=naive_error(examples, problem.naive, problem.task.is_binary),
        promotable=run["promotable"],
        test_rows=len(parts[-1]),
        retraining_held=run["retraining_held"],
    )
    return replace(attempt, score=score)


def _run_logged(command: Sequence[str], folder: Path, log: Path) -> tuple[bool, str]:
    """Runs a command with an empty home and no terminal. Returns its success and output."""
    inherited = {k: v for k, v in os.environ.items() if not k.startswith(("TONDO_", "PYTHONPATH"))}
    with tempfile.TemporaryDirectory(prefix="tondo-bench-") as home, log.open("w") as file:
        try:
            subprocess.run(
                command,
                cwd=folder,
                env=inherited | {"TONDO_HOME": home},
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=subprocess.STDOUT,
                timeout=_TIMEOUT_S,
                check=True,
            )
        except subprocess.SubprocessError:
            return False, log.read_text()
    return True, log.read_text()


def _child_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
