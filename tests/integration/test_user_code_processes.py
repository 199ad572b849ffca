"""Function processes are isolated, limited and cleaned up, and blame only the right rows."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any

import psutil
import pyarrow as pa
import pytest

from tests.support.app.installation import wait_until
from tests.support.features.function_sources import spec_from_source, temporary_functions
from tondo.features.user_code.calls import (
    call_columns,
    call_row,
    call_rows,
    compute_columns,
)
from tondo.features.user_code.failures import (
    FunctionUnavailable,
    TooManyFailures,
)
from tondo.features.user_code.process_cache import current_cache, fresh_processes

pytestmark = pytest.mark.thorough


@pytest.fixture(autouse=True)
def _functions(tmp_path: Path) -> Iterator[None]:
    with temporary_functions(tmp_path):
        yield


INT = ("int",)
MISBEHAVIOR = {
    "exception": "sys.exit(1)",
    "timeout": "sum(range(10**15))",
    "crash": "os.abort()",
    "memory": "len(b'x' * (10**11 + x))",
}


def has_ended(pid: int) -> bool:
    try:
        return bool(psutil.Process(pid).status() == psutil.STATUS_ZOMBIE)
    except psutil.NoSuchProcess:
        return True


def per_row(expression: str, container: str, **limits: Any) -> Any:
    source = expression if container == "value" else f"[{expression} for x in x]"
    return spec_from_source(source, "int", container, **limits)


@pytest.mark.parametrize("container", ["value", "list"])
@pytest.mark.parametrize("kind", MISBEHAVIOR)
def test_only_the_misbehaving_rows_fail(kind: str, container: str) -> None:
    spec = per_row(f"{MISBEHAVIOR[kind]} if x < 0 else x", container, time_limit=100_000)
    values = [*range(2_000), -1, 5, -2, *[-1, 6] * 50]
    results = compute_columns(spec, INT, [pa.array(values)])
    assert results.arrays[0].to_pylist() == [None if x < 0 else x for x in values]
    assert results.error_mask().tolist() == [x < 0 for x in values]
    assert {failure.kind for failure in results.failures.values()} == {kind}
    first, failure, last = call_rows(spec, INT, [[1], [-1], [2]])
    assert (first, failure.kind, last) == ((1,), kind, (2,))


def test_brief_peak_above_the_memory_limit_is_noticed() -> None:
    spec = spec_from_source("len(b'x' * x)", memory=30_000_000)
    results = compute_columns(spec, INT, [pa.array([1, 25_000_000, 2])])
    assert results.arrays[0].to_pylist() == [1, None, 2]


@pytest.mark.parametrize("container", ["value", "list"])
def test_leak_is_reported_and_loses_no_value(container: str, caplog: Any) -> None:
    spec = per_row("state.append(b'x' * (200_000 + x)) or x", container, memory=60_000_000)
    assert compute_columns(spec, INT, [pa.array(range(1_500))]).arrays == [pa.array(range(1_500))]
    assert "leak" in caplog.text


def test_crash_that_does_not_recur_alone_is_not_blamed() -> None:
    spec = spec_from_source("state.append(x) or (os.abort() if len(state) > 40 else x)")
    assert compute_columns(spec, INT, [pa.array(range(150))]).arrays == [pa.array(range(150))]


@pytest.mark.parametrize("container", ["value", "list"])
def test_time_limit_is_for_one_call(container: str) -> None:
    spec = per_row("time.sleep(0.05) or x", container, time_limit=400_000)
    assert not compute_columns(spec, INT, [pa.array(range(20))]).failures


def test_function_that_always_hangs_is_given_up() -> None:
    spec = spec_from_source("time.sleep(600)", time_limit=20_000)
    with pytest.raises(TooManyFailures, match=r"sample exceeded its time limit of 0\.02 s"):
        call_columns(spec, INT, [pa.array(range(100_000))])


def test_batches_that_always_raise_cost_about_one_call_per_row() -> None:
    spec = spec_from_source("state.append(1) or [len(state) // (x == [-1])]", "int", "list")
    assert len(compute_columns(spec, INT, [pa.array(range(5_000))]).failures) == 5_000
    assert call_row(spec, INT, [-1])[0] < 5_100


def test_batch_size_caps_both_paths() -> None:
    spec = spec_from_source("[len(x)] * len(x)", "int", "list", batch_size=40)
    assert max(compute_columns(spec, INT, [pa.array(range(500))]).rows()) == (40,)
    assert max(call_rows(spec, INT, [[0]] * 50)) == (40,)


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ("1 / 0", "ZeroDivisionError"),
        ("os._exit(3)", "status 3"),
        ("time.sleep(600)", "within 2 s"),
    ],
)
def test_failed_load_makes_the_function_unavailable(body: str, message: str) -> None:
    spec = spec_from_source(f"def load(): {body}\ndef run(_, x): pass", load_limit=2_000_000)
    with pytest.raises(FunctionUnavailable, match=message):
        call_row(spec, INT, [1])


def test_missing_bundle_makes_the_function_unavailable() -> None:
    with pytest.raises(FunctionUnavailable, match="not found"):
        call_row(replace(spec_from_source("x"), digest="0" * 64), INT, [1])


def test_process_is_small_and_has_a_fixed_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TZ", "Asia/Tokyo")
    monkeypatch.setenv("TONDO_TEST_SECRET", "1")
    fields = {"names": "list<str>", "zone": "str", "hash": "int", "pid": "int"}
    source = "[*sys.modules, *os.environ], time.tzname[0], hash('a'), os.getpid()"
    spec = spec_from_source(source, fields)
    names, zone, first_hash, pid = call_row(spec, INT, [1])
    assert {"tondo", "numpy", "pyarrow", "TONDO_TEST_SECRET"}.isdisjoint(names)
    assert zone == "UTC"
    assert psutil.Process(pid).memory_info().rss < 20_000_000
    with fresh_processes():
        *_, second_hash, second_pid = call_row(spec, INT, [1])
    assert first_hash == second_hash
    assert has_ended(second_pid)
    assert not has_ended(pid)


def test_prints_go_to_the_log_and_are_limited(capfd: Any) -> None:
    compute_columns(spec_from_source("print('x' * 99)"), INT, [pa.array(range(10_000))])
    output, log = capfd.readouterr()
    assert not output
    assert 1_000 < len(log) < 40_000


def test_processes_outlive_their_threads_until_they_are_evicted() -> None:
    spec = spec_from_source("x, os.getpid()", {"x": "int", "pid": "int"})
    with ThreadPoolExecutor(8) as threads:
        results = list(threads.map(lambda x: call_row(spec, INT, [x]), range(300)))
    assert [x for x, _ in results] == list(range(300))
    pids = {pid for _, pid in results}
    assert len(pids) <= 4
    current_cache().evict(time.monotonic())
    assert call_row(spec, INT, [0])[1] in pids
    current_cache().evict(time.monotonic() + 301)
    assert all(map(has_ended, pids))


def test_long_call_uses_several_processes() -> None:
    source = "time.sleep(0.001) or (x + 0 // (x % 1_000), os.getpid())"
    spec = spec_from_source(source, {"x": "int", "pid": "int"})
    (values, pids), errors = call_columns(spec, INT, [pa.array(range(5_000))])
    assert values.to_pylist() == [x if x % 1_000 else None for x in range(5_000)]
    assert errors.tolist() == values.is_null().to_pylist()
    assert len(pids.drop_null().unique()) >= min(2, pa.cpu_count())


def test_function_that_forks_answers_once() -> None:
    spec = spec_from_source("os.fork() * 0 + x")
    assert [call_row(spec, INT, [x])[0] for x in range(5)] == list(range(5))


PARENT = """
import fcntl, os, sys
from tests.support.features.function_sources import spec_from_source
from tondo.features.user_code.calls import call_row
if sys.argv[1] == "watchdog":
    vars(fcntl).pop("F_SETSIG", None)
source = "[os.getpid(), subprocess.Popen(['sleep', '600']).pid] if x else "
spec = spec_from_source(source + "print('busy') or sum(range(10**15))", "list<int>")
print(*call_row(spec, ("int",), [1])[0], flush=True)
if not os.fork():
    os.write(1, b"%d\\n" % call_row(spec, ("int",), [1])[0][0])
    sys.stdin.read()
    os._exit(0)
call_row(spec, ("int",), [0])
"""


@pytest.mark.parametrize("mechanism", ["signal", "watchdog"])
def test_busy_function_and_its_children_die_with_a_parent_that_forked(mechanism: str) -> None:
    pipes: Any = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    command = [sys.executable, "-W", "ignore", "-c", PARENT, mechanism]
    with subprocess.Popen(command, cwd=Path(__file__).parents[2], **pipes) as parent:
        pids, pid_in_fork = (
            [*map(int, parent.stdout.readline().split())],
            int(parent.stdout.readline()),
        )
        assert parent.stderr.readline() == b"busy\n"
        parent.kill()
        wait_until(lambda: all(map(has_ended, pids)), 30, "the processes have ended")
        assert not has_ended(pid_in_fork)


@pytest.mark.parametrize("container", ["value", "list"])
@pytest.mark.parametrize("module", [None, "raise OSError('no libgeos')", "def ("])
def test_a_failed_import_is_not_blamed_on_a_row(
    tmp_path: Path, module: str | None, container: str
) -> None:
    if module:
        (tmp_path / "geo_lib.py").write_text(module)
    spec = per_row(f"x or sys.path.append({str(tmp_path)!r}) or exec('import geo_lib')", container)
    with pytest.raises(FunctionUnavailable, match="failed to import"):
        compute_columns(spec, INT, [pa.array([1, 0])])
    with pytest.raises(FunctionUnavailable, match="geo_lib"):
        call_row(spec, INT, [0])
    assert call_row(spec, INT, [1]) == (1,)


def test_a_failed_import_may_be_caught() -> None:
    spec = spec_from_source(r"exec('try: import geo_lib\nexcept ImportError: 1 / x') or x")
    result, failure = call_rows(spec, INT, [[1], [0]])
    assert (result, failure.kind) == ((1,), "exception")
