"""A trial names each planted mistake in a function, and accepts honest functions."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest

from tests.support.features.function_sources import spec_from_source, temporary_functions
from tondo.features.user_code.findings import HINTS
from tondo.features.user_code.trial import TrialReport, try_function

pytestmark = pytest.mark.thorough


@pytest.fixture(autouse=True)
def _functions(tmp_path: Path) -> Iterator[None]:
    with temporary_functions(tmp_path):
        yield


def trial(
    source: str, returns: str = "int", container: str = "value", **limits: Any
) -> TrialReport:
    spec = spec_from_source(source, returns, container, **limits)
    return try_function(spec, ["int"], [pa.array(range(30))])


def kinds(report: TrialReport) -> tuple[list[str], list[str]]:
    """A code covers several kinds of problems, each with its own hint."""
    by_hint = {hint: kind for kind, hint in HINTS.items()}
    return tuple(
        [by_hint.get(each.hint, "load") for each in findings]
        for findings in (report.refusals, report.warnings)
    )


@pytest.mark.parametrize(
    ("kind", "source"),
    [
        ("repeat", "random.randrange(1000)"),
        ("repeat", "state.append(x) or len(state)"),
        ("process", "state.append(x) or state.index(x)"),
        ("process", "def load(): return random.getrandbits(60)\ndef run(seed, x): return seed"),
        ("process", "@functools.cache\ndef run(x): return random.randrange(1000)"),
        ("hash_seed", "hash(str(x))"),
        ("clock", "time.time_ns()"),
        ("clock", "dt.date.today().year"),
        ("clock", "int(dt.datetime.utcnow().weekday() >= 5)"),
        ("clock", "int(dt.datetime.now(dt.UTC).year > 2020)"),
        ("clock", "int(time.strftime('%Y'))"),
        ("clock", "pd.Timestamp.now().year"),
        ("clock", "pd.to_datetime('today').year"),
        ("clock", "np.datetime64('now').astype('M8[Y]').astype(int)"),
        ("clock", "def load(): return dt.date.today()\ndef run(day, x): return day.year"),
        ("timeout", "time.sleep(600) if x == 7 else x"),
        ("crash", "os.abort() if x == 7 else x"),
        ("memory", "len(b'x' * 150_000_000) if x == 7 else x"),
        ("always_fails", "x // 0"),
        ("type", "0.5 if x == 7 else x"),
        ("load", "import no_such_module\ndef run(x): return x"),
    ],
)
def test_row_function_is_refused(kind: str, source: str) -> None:
    limits = {"timeout": {"time_limit": 200_000}, "memory": {"memory": 100_000_000}}.get(kind, {})
    report = trial(source, **limits)
    assert kinds(report)[0] == [kind]
    assert "x == 7" not in source or "sample(x=7)" in report.refusals[0].message


@pytest.mark.parametrize(
    ("kind", "source"),
    [
        ("batch", "[v - min(x) for v in x]"),
        ("batch", "sorted(x)"),
        ("batch", "[x.count(v) for v in x]"),
        ("batch", "x[:1]"),
        ("batch", "[v + 0 * x[1] for v in x]"),
        ("rounding", "[v + 1 + len(x) * 1e-12 for v in x]"),
    ],
)
def test_dependence_on_the_batch_is_refused(kind: str, source: str) -> None:
    assert kinds(trial(source, "float", "list")) == ([kind], [])


def test_refusal_shows_the_row_and_both_values_and_its_hint_works() -> None:
    source = "[[1.0, 0.0 if v != 7 or len(x) == 1 else -0.0] for v in x]"
    (refusal,) = trial(source, "list<float>", "list").refusals
    assert refusal.message.endswith("sample(x=7)[1] gave 0.0 alone, but -0.0 in a batch")
    assert "batch_size=1" in refusal.hint
    assert kinds(trial(source, "list<float>", "list", batch_size=1)) == ([], [])


@pytest.mark.parametrize(
    ("kind", "source"),
    [
        ("exception", "1 // (x - 7)"),
        ("leak", "state.append(b'x' * (20_000 + x)) or x"),
        ("files", f"len(open({__file__!r}).read())"),
        ("programs", "subprocess.call(['true'])"),
        ("time_zone", "dt.datetime.fromtimestamp(x).hour"),
    ],
)
def test_risky_function_gets_a_warning(kind: str, source: str) -> None:
    assert kinds(trial(source)) == ([], [kind])


def test_leak_that_exhausts_the_limit_is_named() -> None:
    refusals, warnings = kinds(
        trial("state.append(b'x' * (5_000_000 + x)) or x", memory=60_000_000)
    )
    assert {*refusals, *warnings} == {"leak"}


def test_network_use_in_load_is_reported_without_rows() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        source = (
            f"def load(): socket.create_connection({server.getsockname()})\ndef run(_, x): pass"
        )
        report = try_function(spec_from_source(source), ["int"], [pa.array([], pa.int64())])
    assert kinds(report) == ([], ["network"])


@pytest.mark.parametrize(
    ("source", "container"),
    [
        ("x", "value"),
        ("float('nan')", "value"),
        ("logging.basicConfig(format='%(asctime)s') or logging.warning('row') or x", "value"),
        ("print(dt.datetime.now(), time.time(), time.perf_counter()) or x", "value"),
        ("random.Random(x).random()", "value"),
        (
            "@functools.lru_cache\ndef pad(x): return 'x'*x*9999\ndef run(x): return len(pad(x))",
            "value",
        ),
        ("def run(x):\n cycle = ['x' * (99_999 + x)]\n cycle.append(cycle)\n return x", "value"),
        ("np.sqrt(x)", "numpy"),
        ("pd.to_datetime(x, unit='D', utc=True).dt.tz_convert('Asia/Tokyo').dt.day", "pandas"),
    ],
)
def test_honest_function_raises_no_alarm(source: str, container: str) -> None:
    report = trial(source, "float", container)
    assert (report.refusals, report.warnings) == ([], [])


def test_batch_function_with_a_fixed_cost_is_tried_on_further_rows() -> None:
    spec = spec_from_source("time.sleep(0.01) or x", "int", "list")
    report = try_function(spec, ["int"], [pa.array(range(500))])
    assert kinds(report) == ([], [])
    assert report.row_count > 32


def test_slow_function_gets_fewer_rows() -> None:
    report = trial("time.sleep(0.2) or x")
    assert kinds(report) == ([], [])
    assert 3 <= report.row_count <= 8
