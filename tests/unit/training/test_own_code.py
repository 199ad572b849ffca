"""Models with code of their own: they answer like any other, and harm none."""

from __future__ import annotations

import importlib.util
import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from pathlib import Path
from threading import Event
from types import SimpleNamespace
from typing import Any

import numpy as np
import psutil
import pytest

from tests.support.app.installation import wait_until
from tests.support.training.learnable_flights import flights_model, flights_plan, write_flights
from tests.support.training.trained import trained
from tondo.features.durations import MILLISECOND
from tondo.features.errors import BadInput, DamagedData, DeadlinePassed
from tondo.features.system.clock import SystemClock
from tondo.features.system.deadline import NO_DEADLINE, Deadline, set_deadline
from tondo.features.system.request_caller import CURRENT_CALLER
from tondo.training import custom_model
from tondo.training.dataset import TrainingFrame, make_dataset
from tondo.training.package.own_code.process import CodeFailed, ProcessEnded
from tondo.training.package.own_code.runtime import OwnCodeRuntime, _PredictionCall
from tondo.training.package.samples import to_serving_rows
from tondo.training.run import RunResult

ROWS = 1_000
CODE = '''
"""Answers by a rule and a file."""

import os
import shared
import time


class Answers:
    def load(self, folder):
        self.base = float((folder / "base.txt").read_text())

    def predict(self, rows):
        print("good morning")
        late = rows["carrier_delay__mean_3h"].fillna(0).to_numpy()
        self.do(late[0])
        if late[0] == 1006:
            return late * 0 + len(rows) / 100
        away = rows["leg__dest"].isin(shared.FAR).to_numpy()
        return (self.base + 0.3 * away + 0.2 * (late > 5)).astype("float32")

    def do(self, what):
        if what == 1001:
            raise ValueError("no such flight")
        if what == 1002:
            os._exit(7)
        if what == 1003:
            time.sleep(60)
        if what == 1004:
            self.kept = b"x" * 900_000_000
        if what == 1005 and not os.fork():
            time.sleep(60)
'''


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A project whose model answers by a class, which imports a module of the project."""
    folder = tmp_path_factory.mktemp("project")
    own = folder / "models" / "rule"
    (own / "files").mkdir(parents=True)
    (folder / "project.yaml").touch()
    (folder / "shared.py").write_text("FAR = ['MIA', 'a place that is new']")
    (own / "answers.py").write_text(CODE)
    (own / "files" / "base.txt").write_text("0.25")
    return folder


@pytest.fixture(scope="module")
def kind(project: Path) -> Any:
    """The class, as a model's file imports it."""
    file = project / "models/rule/answers.py"
    spec = importlib.util.spec_from_file_location("answers", file)
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(project)
        spec.loader.exec_module(module)
    return module.Answers


@pytest.fixture(scope="module")
def made(project: Path, kind: Any, tmp_path_factory: pytest.TempPathFactory) -> RunResult:
    """A whole run with the class."""
    folder = tmp_path_factory.mktemp("run")
    path = write_flights(folder / "frame.parquet", ROWS)
    frame = TrainingFrame(flights_plan(), (path,), {"id": "set", "snapshots": {}})

    def train(_: Any, dataset: Any) -> Any:
        files = project / "models/rule/files"
        return custom_model(kind, dataset, files, memory=400_000_000, time_limit=2_000_000)

    return trained(folder, frame, flights_model(ROWS, train=train))


@pytest.fixture
def runtime(made: RunResult) -> Iterator[OwnCodeRuntime]:
    """The model in a process of its own."""
    opened = made.package.open_runtime()
    assert isinstance(opened, OwnCodeRuntime)
    yield opened
    opened.close()


def row(late: float, to: str | None = "ORD") -> Any:
    """One row for the model."""
    return np.array([[late, 3, 900.0, True, to]], dtype=object)


def test_a_class_answers_like_any_other_model(made: RunResult, runtime: OwnCodeRuntime) -> None:
    """Rows and tables give what the class gives, with texts as they are and missing values."""
    package = made.package
    assert (package.manifest.framework, package.manifest.data()["format"]) == ("python", 3)
    assert made.version.primary is not None
    samples = package.samples()
    by_row = runtime.predict(package.prepare(to_serving_rows(package.plan, samples)))
    by_table = runtime.predict(package.prepare_table(samples))
    late = np.nan_to_num(samples["carrier_delay__mean_3h"].to_numpy()) > 5
    away = np.array(samples["leg__dest"].to_pylist()) == "MIA"
    np.testing.assert_allclose(by_row, 0.25 + 0.3 * away + 0.2 * late, atol=1e-6)
    np.testing.assert_array_equal(by_row, by_table)
    assert runtime.predict(row(0, None))[0] == pytest.approx(0.25)
    assert runtime.predict(row(9, "a place that is new"))[0] == pytest.approx(0.75)


@pytest.mark.parametrize(
    ("what", "error", "said"),
    [
        (1001, CodeFailed, "ValueError: no such flight"),
        (1002, ProcessEnded, "status 7"),
        (1003, ProcessEnded, "time limit"),
    ],
)
@pytest.mark.thorough
def test_a_failure_is_only_that_of_its_request(
    runtime: OwnCodeRuntime, what: float, error: type[Exception], said: str
) -> None:
    """Others that came at the same time are answered, and so is the next one."""
    with ThreadPoolExecutor(4) as clients:
        failing = clients.submit(runtime.predict, row(what))
        others = [clients.submit(runtime.predict, row(9)) for _ in range(3)]
        with pytest.raises(error, match=said):
            failing.result()
        assert [other.result()[0] for other in others] == pytest.approx([0.45] * 3)
    assert runtime.predict(row(0))[0] == pytest.approx(0.25)


def test_requests_are_answered_together_within_a_time(
    runtime: OwnCodeRuntime, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two rows fit into 50 ms if each takes 20. The model answers the size of its batch."""
    predict, rows_done = runtime._worker.process.predict, 0

    def slow_predict(matrix: Any) -> Any:
        nonlocal rows_done
        if rows_done == 0:
            wait_until(lambda: runtime._worker._calls.qsize() == 20, 60, "all requests are queued")
        rows_done += len(matrix)
        return predict(matrix)

    monkeypatch.setattr(runtime._worker.process, "predict", slow_predict)
    clock = SimpleNamespace(perf_counter=lambda: 0.02 * rows_done, monotonic=time.monotonic)
    monkeypatch.setattr("tondo.training.package.own_code.runtime.time", clock)
    with ThreadPoolExecutor(21) as clients:
        scores = [*clients.map(runtime.predict, [row(1006)] * 21)]
    assert sorted(round(score[0] * 100) for score in scores) == [1] + [2] * 20


@pytest.mark.thorough
def test_a_process_that_leaks_is_replaced(runtime: OwnCodeRuntime) -> None:
    """At the latest after its answer."""
    before: Any = runtime._worker.process
    with suppress(ProcessEnded):
        runtime.predict(row(1004))
    while runtime._worker.process is before:
        runtime.predict(row(0))
    assert runtime.predict(row(9))[0] == pytest.approx(0.45)
    assert runtime.process_memory_bytes() < 400_000_000


def test_a_deadline_ends_the_wait(runtime: OwnCodeRuntime) -> None:
    """The request ends at its deadline. Waiting for the time limit would raise ProcessEnded."""
    clock = SystemClock()
    set_deadline(Deadline(clock, clock.now() + 300 * MILLISECOND))
    try:
        with pytest.raises(DeadlinePassed):
            runtime.predict(row(1003))
    finally:
        set_deadline(NO_DEADLINE)


def _predict_as(caller: int, runtime: OwnCodeRuntime, late: float) -> Any:
    CURRENT_CALLER.set(caller)
    return runtime.predict(row(late))


@pytest.mark.thorough
def test_a_caller_that_keeps_ending_the_process_gets_its_own(runtime: OwnCodeRuntime) -> None:
    """Its later crashes leave the process of the others alone, and it still gets answers."""
    with ThreadPoolExecutor(1) as client:
        client.submit(_predict_as, 1, runtime, 0).result()
        for _ in range(2):
            with pytest.raises(ProcessEnded):
                client.submit(_predict_as, 2, runtime, 1002).result()
        client.submit(_predict_as, 1, runtime, 0).result()
        shared = runtime._worker.process
        with pytest.raises(ProcessEnded):
            client.submit(_predict_as, 2, runtime, 1002).result()
        for caller in (1, 2):
            assert client.submit(_predict_as, caller, runtime, 9).result()[0] == pytest.approx(0.45)
        assert runtime._worker.process is shared


def test_a_check_does_not_count_the_wait_for_other_requests(
    runtime: OwnCodeRuntime, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise one caller's slow requests would make a healthy model look slow."""
    predict, seconds, is_busy = runtime._worker.process.predict, 0.0, Event()

    def timed_predict(matrix: Any) -> Any:
        nonlocal seconds
        if matrix[0, 0] == 9:
            is_busy.set()
            wait_until(lambda: runtime._worker._calls.qsize() == 2, 60, "both are queued")
        seconds += matrix[:, 0].sum()
        return predict(matrix)

    monkeypatch.setattr(runtime._worker.process, "predict", timed_predict)
    clock = SimpleNamespace(perf_counter=lambda: seconds, monotonic=time.monotonic)
    monkeypatch.setattr("tondo.training.package.own_code.runtime.time", clock)
    with ThreadPoolExecutor(2) as clients:
        clients.submit(runtime.predict, row(9))
        assert is_busy.wait(60)
        clients.submit(runtime.predict, row(8))
        assert runtime.check(row(1)) == 1


def test_queued_requests_are_answered_before_the_process_ends(
    runtime: OwnCodeRuntime, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A request that shared a batch with the order to close used to wait until its deadline."""
    predict, is_busy, is_closed = runtime._worker.process.predict, Event(), Event()

    def held_predict(matrix: Any) -> Any:
        is_busy.set()
        assert is_closed.wait(60)
        return predict(matrix)

    monkeypatch.setattr(runtime._worker.process, "predict", held_predict)
    runtime._worker._batch_seconds = 1e6
    first, second = (_PredictionCall(row(late), 0, NO_DEADLINE) for late in (0, 9))
    runtime._worker.put(first)
    assert is_busy.wait(60)
    runtime._worker.put(second)
    runtime.close()
    is_closed.set()
    assert second.scores.result(20)[0] == pytest.approx(0.45)


@pytest.mark.thorough
def test_nothing_outlives_the_model(made: RunResult) -> None:
    """Neither its process nor those that its code has started."""
    opened: Any = made.package.open_runtime()
    opened.predict(row(1005))
    group = opened._worker.process._process.pid
    assert os.getpgid(group) == group
    opened.close()
    for _ in range(200):
        try:
            os.killpg(group, 0)
        except ProcessLookupError:
            return
        time.sleep(0.05)
    pytest.fail("a process is left")


def test_only_the_folders_of_dead_processes_are_removed(made, tmp_path, monkeypatch):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    kept = [f"{os.getpid()}-abcd_123", "ado85r7z", "2025-backup", "", f"{10**30}-abcd_123"]
    for name in [*kept, "9999999-abcd_123"]:
        (tmp_path / f"tondo-model-{name}").mkdir()
    with closing(made.package.open_runtime()) as runtime:
        assert runtime.predict(row(0)).size == 1
        assert all((tmp_path / f"tondo-model-{name}").exists() for name in kept)
        assert not (tmp_path / "tondo-model-9999999-abcd_123").exists()


def test_loading_fails_without_a_temporary_folder(made, tmp_path, monkeypatch):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "missing"))
    with pytest.raises((OSError, DamagedData), match="missing"):
        made.package.open_runtime()


def test_what_cannot_answer_is_refused(project: Path, tmp_path: Path, kind: Any) -> None:
    """Before anything is trained, or with the error of the class."""
    path = write_flights(tmp_path / "frame.parquet", ROWS)
    frame = TrainingFrame(flights_plan(), (path,), {"id": "set", "snapshots": {}})
    dataset = make_dataset(flights_model(ROWS), frame)
    with pytest.raises(BadInput, match="Answerless is not a class with a predict method"):
        custom_model(type("Answerless", (), {}), dataset)
    without_files = flights_model(ROWS, train=lambda _, data: custom_model(kind, data))
    with pytest.raises(DamagedData, match=r"FileNotFoundError: .*base\.txt"):
        trained(tmp_path, frame, without_files)


def test_the_profile_includes_the_cpu_time_of_the_model_process(made: RunResult) -> None:
    with closing(runtime := made.package.open_runtime()):
        process = psutil.Process(runtime._worker.process.pid)  # type: ignore[attr-defined]
        start_s, start_ns = sum(process.cpu_times()[:2]), runtime.cpu_time_ns()
        durations = []
        while sum(process.cpu_times()[:2]) - start_s < 0.2:
            before_ns = runtime.cpu_time_ns()
            runtime.predict(row(0))
            durations.append(runtime.cpu_time_ns() - before_ns)
        assert runtime.cpu_time_ns() - start_ns > 0.18e9  # the system counts in ticks of 10 ms
    assert made.version.profile["row_us"] * 1e3 > min(durations) / 2
