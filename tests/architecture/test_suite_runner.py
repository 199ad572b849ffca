"""Selecting, scheduling, retrying and resuming suites, in a small Git repository."""

from __future__ import annotations

import json
import subprocess

import psutil
import pytest

from tests.suites import __main__ as command
from tests.suites.definitions import DEFINITIONS
from tests.suites.records import RECORD, RESULTS, clean_commit, read_passes
from tests.suites.runner import Result
from tests.support.paths import ROOT

pytestmark = pytest.mark.thorough

SUITES = """
[quick]
about = "fast"
files = ["checks"]
workers = 1

[released]
about = "old homes"
files = ["checks/test_released.py"]
workers = 1

[left]
about = "one half"
files = ["checks/test_left.py"]
workers = 1

[right]
about = "the other half"
files = ["checks/test_right.py"]

[long]
about = "long versions"
mark = "release"
repeats = "ray"
workers = 1
files = ["checks"]
"""
PYTEST_INI = """
[pytest]
addopts = -p tests.suites.plugin -p xdist.plugin
markers =
    ray
    release
    xdist_group
    thorough
"""
HEADER = """
import pathlib, subprocess, pytest
from tests.support.app.installation import WaitTimeout, assert_eventually

pytestmark = pytest.mark.thorough

def first_try(name):
    with open(f"{name}.tries", "a") as tries:
        tries.write("x")
        return tries.tell() == 1
"""


class Repository:
    """A repository whose suites have never run."""

    def __init__(self, root):
        self.root = root
        self.write(DEFINITIONS, SUITES)
        self.write("pytest.ini", PYTEST_INI)
        self.write(".gitignore", f"{RESULTS}\n__pycache__\n*.tries\npid\n")
        self.write(RECORD, "{}")
        self.git("init", "-q")
        self.commit()

    def write(self, file, text):
        (self.root / file).parent.mkdir(parents=True, exist_ok=True)
        (self.root / file).write_text(text)

    def git(self, *arguments):
        identity = ["-c", "user.name=Ann", "-c", "user.email=ann@example.com"]
        subprocess.run(["git", *identity, *arguments], cwd=self.root, check=True)

    def commit(self):
        self.git("add", ".")
        self.git("commit", "-q", "--allow-empty", "--no-gpg-sign", "-m", "Change")

    def passes(self):
        return {name: each.commit for name, each in read_passes(self.root).items()}

    def run(self, *arguments):
        if not clean_commit(self.root):
            self.commit()
        return command.main(arguments, self.root)

    def tries(self, name):
        return len((self.root / f"{name}.tries").read_text())


@pytest.fixture
def repository(tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    for variable in ("CI", "EXAMPLES", "WORKERS", "PYTEST_ADDOPTS"):
        monkeypatch.delenv(variable, raising=False)
    return Repository(tmp_path)


@pytest.fixture
def simulated(monkeypatch):
    """Replaces pytest and the clock: each suite takes 100 s, and those in ``failing`` fail."""

    class Simulation:
        def __init__(self):
            self.ran, self.failing = [], set()

        def run_suite(self, root, suite, arguments=(), passed_tests=None):
            self.ran.append(suite.name)
            failed = ["a test"] if suite.name in self.failing else []
            return Result(suite.name, seconds=100, passed=1, failed=failed)

        def monotonic(self):
            return 100 * len(self.ran)

    simulation = Simulation()
    monkeypatch.setattr(command, "run_suite", simulation.run_suite)
    monkeypatch.setattr(command, "time", simulation)
    return simulation


def record(repository, **passes):
    """Records passes, each as its year and its seconds."""
    entries = {
        name: {"commit": "0" * 10, "time": f"{year}-01-01T00:00+00:00", "seconds": seconds}
        for name, (year, seconds) in passes.items()
    }
    repository.write(RECORD, json.dumps(entries))


@pytest.mark.parametrize(
    ("seconds", "others"),
    [(0, []), (300, ["left"]), (350, ["right"]), (9_000, ["right", "left"])],
)
def test_ci_runs_the_oldest_passes_that_fit(repository, simulated, capsys, seconds, others):
    record(repository, left=(2021, 100), right=(2020, 150), long=(2019, 1))
    assert repository.run("ci", f"--seconds={seconds}") == 0
    assert simulated.ran == ["quick", "released", *others]
    output = capsys.readouterr().out
    assert all((f"Not run: {name}" in output) != (name in others) for name in ("left", "right"))


def test_ci_stops_after_a_failure(repository, simulated):
    record(repository, left=(2021, 100), right=(2020, 100))
    simulated.failing = {"right"}
    assert repository.run("ci", "--seconds=9000") == 1
    assert simulated.ran[-1] == "right"


def test_the_list_shows_the_commit_and_age_of_each_pass(repository, simulated, capsys):
    commit = clean_commit(repository.root)
    assert repository.run("run", "regular") == 0
    repository.commit()
    repository.commit()
    capsys.readouterr()
    assert repository.run("list") == 0
    rows = [" ".join(line.split()) for line in capsys.readouterr().out.splitlines()]
    assert f"left regular {commit} 0 d, 2 commits 100 one half" in rows
    assert "long long never long versions" in rows


def test_resuming_skips_the_suites_that_passed(repository, simulated):
    simulated.failing = {"left"}
    assert repository.run("run", "all") == 1
    assert "left" not in repository.passes()
    simulated.ran, simulated.failing = [], set()
    assert repository.run("run", "all", "--resume") == 0
    assert simulated.ran == ["left"]
    assert repository.run("run", "right") == 0
    assert simulated.ran == ["left", "right"]


def test_resuming_skips_the_tests_that_passed_and_records_the_older_commit(repository):
    tests = "def test_a(): first_try('a')\ndef test_b(): assert not first_try('b')"
    repository.write("checks/test_right.py", HEADER + tests)
    assert repository.run("run", "right") == 1
    older_commit = clean_commit(repository.root)
    repository.commit()
    assert repository.run("run", "right", "--resume") == 0
    assert (repository.tries("a"), repository.tries("b")) == (1, 2)
    assert repository.passes() == {"right": older_commit}


def test_resuming_passes_if_no_test_is_left(repository):
    repository.write("checks/test_right.py", HEADER + "def test_a(): pass\ndef test_b(): 1 / 0")
    assert repository.run("run", "right") == 1
    repository.write("checks/test_right.py", HEADER + "def test_a(): pass")
    assert repository.run("run", "right", "--resume") == 0


def test_a_partial_run_is_not_recorded(repository, simulated, monkeypatch):
    assert repository.run("run", "left", "--pytest=-k one") == 0
    monkeypatch.setenv("PYTEST_ADDOPTS", "-k one")
    assert repository.run("run", "left") == 0
    assert repository.passes() == {}


def test_a_run_with_uncommitted_changes_is_not_recorded(repository, simulated):
    repository.write("new.py", "")
    assert command.main(["run", "left"], repository.root) == 0
    assert repository.passes() == {}


def test_a_suite_repeats_only_the_tests_with_its_mark(repository):
    tests = "@pytest.mark.ray\ndef test_a(): first_try('a')\ndef test_b(): assert False"
    repository.write("checks/test_left.py", HEADER + tests)
    assert repository.run("run", "long") == 0
    assert repository.tries("a") == 1


def test_an_unknown_suite_is_refused_before_anything_runs(repository, simulated, capsys):
    """The error says how to list the suites."""
    assert repository.run("run", "left", "kafak") == 2
    assert simulated.ran == []
    assert 'Suite "kafak" not found. Hint: run make suites' in capsys.readouterr().err


SLOW_SETUP = """
@pytest.fixture
def cluster(request):
    if first_try(request.node.originalname):
        raise WaitTimeout
"""
RETRIES = """
@pytest.mark.ray
@pytest.mark.xdist_group("clusters")
@pytest.mark.parametrize("name", ["ann@home"])
def test_slow_setup(cluster, name):
    pass

@pytest.mark.ray
def test_lost_data():
    assert not first_try("lost_data")

@pytest.mark.ray
def test_hangs():
    if first_try("hangs"):
        raise WaitTimeout

@pytest.mark.release
def test_long():
    raise AssertionError
"""


def test_a_slow_setup_is_retried_and_a_test_that_has_begun_is_not(repository, capsys):
    """The retried test is reported as flaky."""
    repository.write("checks/test_right.py", HEADER + SLOW_SETUP + RETRIES)
    assert repository.run("run", "right") == 1
    assert [repository.tries(name) for name in ("test_slow_setup", "lost_data", "hangs")] == [
        2,
        1,
        1,
    ]
    output = capsys.readouterr().out
    assert "passed alone): checks/test_right.py::test_slow_setup[ann@home]\n" in output
    assert "\n1 passed, 2 failed, 0 skipped" in output
    assert repository.passes() == {}


SETUPS = """
def time_out(name):
    first_try(name)
    raise WaitTimeout

@pytest.fixture
def setup(request):
    if request.param == "missing_data":
        assert_eventually(lambda: time_out("missing_data"), 60, "the rows are there")
    if request.param == "chained":
        first_try("chained")
        raise WaitTimeout from AssertionError("rows were lost")
    try:
        assert request.param != "slow_cleanup"
        if request.param == "missing_row":
            raise KeyError
    finally:
        time_out(request.param)
"""


@pytest.mark.parametrize(
    ("mark", "tries"),
    [
        ("ray", {"always": 2, "missing_data": 1}),
        ("ray", {"slow_cleanup": 1, "missing_row": 1, "chained": 1}),
        ("thorough", {"always": 1}),
    ],
)
def test_only_a_cluster_is_retried_and_only_once(repository, mark, tries):
    """A timeout does not count if the setup was waiting for data, or had already failed."""
    test = f"""
@pytest.mark.{mark}
@pytest.mark.parametrize("setup", {list(tries)}, indirect=True)
def test_it(setup): pass
"""
    repository.write("checks/test_left.py", HEADER + SETUPS + test)
    assert repository.run("run", "left") == 1
    assert {name: repository.tries(name) for name in tries} == tries


SLOW_SHUTDOWN = """
@pytest.fixture(scope="module", params=["first", "second"])
def cluster(request):
    def stop():
        if request.param == "first":
            raise WaitTimeout

    request.addfinalizer(stop)

@pytest.mark.ray
def test_it(cluster):
    pass
"""


def test_a_shutdown_that_hangs_is_not_retried(repository):
    """It happens in the setup of the next test, which would pass alone."""
    repository.write("checks/test_left.py", HEADER + SLOW_SHUTDOWN)
    assert repository.run("run", "left") == 1


def test_nothing_is_retried_with_extra_arguments(repository):
    """A retry without them could pass where they make the test fail."""
    test = "@pytest.mark.ray\ndef test_it(cluster): __import__('warnings').warn('rows dropped')"
    repository.write("checks/test_left.py", HEADER + SLOW_SETUP + test)
    assert repository.run("run", "left", "--pytest=-W error::UserWarning") == 1
    assert repository.tries("test_it") == 1


LEAKS_A_PROCESS = """
@pytest.fixture
def server():
    pathlib.Path("pid").write_text(str(subprocess.Popen(["sleep", "600"]).pid))

def test_server(server):
    pass
"""


def test_a_pass_is_recorded_with_its_times_and_leaves_no_process(repository):
    """Fixtures are measured too."""
    repository.write("checks/test_left.py", HEADER + LEAKS_A_PROCESS)
    assert repository.run("run", "left") == 0
    assert list(repository.passes()) == ["left"]
    report = json.loads((repository.root / RESULTS / "left.json").read_text())
    assert list(report["tests"]) == ["checks/test_left.py::test_server"]
    assert "server" in report["fixtures"]
    pid = int((repository.root / "pid").read_text())
    leaked = [process for process in psutil.process_iter() if process.pid == pid]
    _, alive = psutil.wait_procs(leaked, timeout=10)
    assert [process for process in alive if process.status() != psutil.STATUS_ZOMBIE] == []


def test_a_slow_test_without_a_suite_fails_the_quick_one(repository, capfd):
    """Its error says where to add it."""
    repository.write(
        "checks/test_new.py", "import pytest\n@pytest.mark.thorough\ndef test_it(): pass"
    )
    assert repository.run("run", "quick") == 1
    assert (
        f"belongs to no suite. Hint: add its file to one in {DEFINITIONS}" in capfd.readouterr().out
    )


@pytest.mark.parametrize(
    ("first_test", "arguments"),
    [
        ("def test_first(): __import__('os')._exit(0)", ""),
        ("def test_first(): pytest.exit('enough', returncode=0)", ""),
        (SLOW_SETUP + "@pytest.mark.ray\ndef test_first(cluster): pass", "-x"),
        ("def test_first(): pass", "--setup-only"),
    ],
    ids=["killed", "exited", "flaky", "only setups"],
)
def test_a_run_that_stops_early_fails(repository, first_test, arguments):
    """Whatever pytest's exit status, every selected test must have run."""
    repository.write("checks/test_left.py", f"{HEADER}{first_test}\ndef test_second(): pass")
    assert repository.run("run", "left", f"--pytest={arguments}") == 1


HANGING_TEARDOWN = """
import threading

@pytest.fixture
def server():
    yield
    if not threading.Event().wait(30):
        first_try("outlasted")

def test_fails(server):
    raise AssertionError
"""


def test_the_teardown_of_a_failed_test_has_a_time_limit(repository):
    """A broken platform may not stop, and the run would never end."""
    options = "addopts = -p pytest_timeout --timeout=1"
    repository.write("pytest.ini", PYTEST_INI.replace("addopts =", options))
    repository.write("checks/test_left.py", HEADER + HANGING_TEARDOWN)
    assert repository.run("run", "left") == 1
    report = json.loads((repository.root / RESULTS / "left.json").read_text())
    assert list(report["failed"]) == ["checks/test_left.py::test_fails"]
    assert not (repository.root / "outlasted.tries").exists()


SKIPS = """
@pytest.mark.xfail(strict=True)
def test_known_bug():
    raise AssertionError

def test_that_runs():
    pass

def test_without_its_server():
    pytest.skip("no server")
"""


@pytest.mark.parametrize(
    ("ci", "status", "counts"), [("", 0, "0 failed, 3 skipped"), ("true", 1, "3 failed, 0 skipped")]
)
def test_skips_are_not_a_pass(repository, monkeypatch, capsys, ci, status, counts):
    """In CI they fail the suite. An expected failure counts as a skip."""
    monkeypatch.setenv("CI", ci)
    repository.write(DEFINITIONS, SUITES.replace("checks/test_left.py", "checks/*left*"))
    repository.write("checks/test_left.py", HEADER + SKIPS)
    repository.write("checks/left_test.py", HEADER + "pytest.importorskip('missing_module')")
    assert repository.run("run", "left") == status
    assert f"\n1 passed, {counts}" in capsys.readouterr().out
    assert repository.passes() == {}


@pytest.mark.parametrize(
    "source",
    ["", "import missing_module", "import pytest; pytest.exit('no server', returncode=0)"],
    ids=["empty", "broken", "exits"],
)
def test_a_suite_that_runs_no_test_fails(repository, source):
    """It is never recorded as a pass."""
    repository.write("checks/test_left.py", f"# changed\n{source}")
    assert repository.run("run", "left") == 1
    assert repository.passes() == {}
