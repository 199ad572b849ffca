"""Selecting, scheduling, retrying and resuming suites, in a small Git repository."""

from __future__ import annotations

import json
import os
import subprocess
from unittest.mock import Mock

import psutil
import pytest

from tests.suites import __main__ as command
from tests.suites.changes import RECORD, Checkout, Pass, read_passes, record_pass, revoke_pass
from tests.suites.definitions import DEFINITIONS, ROOT, load_suites
from tests.suites.runner import RESULTS, Result
from tests.suites.schedule import Budget, candidates

pytestmark = pytest.mark.thorough

SUITES = """
[quick]
about = "fast"
files = ["checks"]
protects = ["*"]
workers = 1

[wide]
about = "everything"
files = ["checks/test_wide.py"]
protects = ["source"]
workers = 1

[left]
about = "one half"
files = ["checks/test_left.py"]
protects = ["source/left"]
workers = 1

[right]
about = "the other half"
files = ["checks/test_right.py"]
protects = ["source/right"]

[long]
about = "long versions"
mark = "release"
files = ["checks"]
complete_only = true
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
    """A repository whose suites have all passed, each in 100 seconds."""

    def __init__(self, root):
        self.root = root
        self.write(DEFINITIONS, SUITES)
        self.write("pytest.ini", PYTEST_INI)
        self.write(".gitignore", f"{RESULTS}\n__pycache__\n")
        for name in ("left", "right"):
            self.write(f"source/{name}/code.py", "")
        for name in ("wide", "left", "right"):
            self.write(f"checks/test_{name}.py", "")
        (root / RESULTS).mkdir()
        self.git("init", "-q")
        for suite in load_suites(root).values():
            record_pass(root / RECORD, suite.name, Pass(Checkout(root).digest(suite), 100))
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

    def queue(self):
        suites, passes = load_suites(self.root), read_passes(self.root / RECORD)
        return candidates(suites.values(), Checkout(self.root), passes)

    def affected(self):
        return [candidate.suite.name for candidate in self.queue() if candidate.affected]

    def run(self, *arguments):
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

        def run_suite(self, checkout, suite, arguments):
            self.ran.append(suite.name)
            failed = ["a test"] if suite.name in self.failing else []
            return Result(suite.name, seconds=100, passed=1, failed=failed)

        def monotonic(self):
            return 100 * len(self.ran)

    simulation = Simulation()
    monkeypatch.setattr(command, "run_suite", simulation.run_suite)
    monkeypatch.setattr(command, "time", simulation)
    return simulation


@pytest.mark.parametrize("change", ["edit", "add", "delete", "chmod", "rename"])
def test_any_change_affects_the_most_specific_suite_first(repository, change):
    """This holds before the change is committed, and afterwards."""
    assert repository.affected() == []
    code = repository.root / "source/left/code.py"
    if change == "edit":
        code.write_text("bug")
    elif change == "add":
        code.with_name("new.py").touch()
    elif change == "delete":
        code.unlink()
    elif change == "chmod":
        code.chmod(0o755)
    else:
        code.rename(code.with_name("other.py"))
    assert repository.affected() == ["left", "wide"]
    repository.commit()
    assert repository.affected() == ["left", "wide"]


def test_the_latest_change_comes_before_older_ones(repository):
    """A record that nobody has updated does not crowd out the suites of a new change."""
    for name in ("left", "right"):
        repository.write(f"source/{name}/code.py", "bug")
        repository.commit()
    assert repository.affected()[0] == "right"


def test_affected_suites_take_turns_in_second_place(repository):
    """Otherwise the least urgent would never run while there is time for only two."""
    for name in ("left", "right"):
        repository.write(f"source/{name}/code.py", "bug")
    early = set()
    for _ in range(3):
        repository.commit()
        early.update(repository.affected()[:2])
    assert early == {"left", "right", "wide"}


def test_support_code_affects_the_suites_that_import_it(repository):
    """Imports are followed through other support modules."""
    repository.write("checks/test_left.py", "from tests import (\n    outer,\n)\n")
    repository.write("tests/outer.py", "def start():\n    from tests.servers.inner import run\n")
    repository.write("tests/servers/inner.py", "")
    suites, checkout = load_suites(repository.root), Checkout(repository.root)
    assert "tests/servers/inner.py" in checkout.inputs(suites["left"])
    assert "tests/servers/inner.py" not in checkout.inputs(suites["right"])


@pytest.mark.parametrize(
    "line",
    [
        "from tondo.app import doctor",
        "from tondo.app import (\n    other,\n    doctor as renamed,\n)",
        "from tondo.app.doctor import examine",
        "from tondo.app import (  # noqa (why)\n    doctor,\n)",
        "from tondo.app import other, \\\n    doctor",
        "from ..app import doctor",
        "\ufeffimport tondo.app.doctor",
        "import tondo.app.doctor",
        "import os, tondo.app.doctor as doctor",
    ],
)
def test_source_affects_the_suites_whose_tests_import_it(repository, line):
    """The source's own imports are not followed."""
    repository.write("checks/test_left.py", line)
    repository.write("app/doctor.py", "from tondo.app.far import away\n")
    repository.write("app/far.py", "")
    inputs = Checkout(repository.root).inputs(load_suites(repository.root)["left"])
    assert ("app/doctor.py" in inputs, "app/far.py" in inputs) == (True, False)


def test_a_conftest_adds_only_what_it_always_imports(repository):
    """Its fixtures import the servers of other suites."""
    repository.write("tests/left/test_left.py", "")
    repository.write(DEFINITIONS, SUITES.replace("checks/test_left.py", "tests/left"))
    conftest = "if True:\n    import tests.shop\ndef server():\n    import tests.kafka\n"
    repository.write("tests/conftest.py", conftest)
    for name in ("shop", "kafka"):
        repository.write(f"tests/{name}.py", "")
    inputs = Checkout(repository.root).inputs(load_suites(repository.root)["left"])
    assert ("tests/shop.py" in inputs, "tests/kafka.py" in inputs) == (True, False)


@pytest.mark.parametrize("setting", ['mark = "ray"', 'examples = "quick"'])
def test_a_suite_is_affected_when_it_runs_other_tests(repository, setting):
    """Its description does not matter."""
    repository.write(DEFINITIONS, SUITES.replace("one half", "the first half"))
    assert repository.affected() == []
    repository.write(DEFINITIONS, SUITES.replace("[left]", f"[left]\n{setting}"))
    assert repository.affected() == ["left"]


def test_a_suite_is_affected_when_tests_move_to_it(repository, simulated):
    """Here an earlier suite stops taking them."""
    repository.write(DEFINITIONS, SUITES.replace('"checks/test_wide.py"', '"checks"'))
    assert repository.run("run", "left") == 0
    repository.write(DEFINITIONS, SUITES)
    assert repository.affected() == ["left"]


def test_a_suite_is_affected_when_an_input_becomes_one_of_its_tests(repository, simulated):
    """Its files are the same as before, but more of them run."""
    repository.write("source/left/test_extra.py", "")
    assert repository.run("run", "left") == 0
    repository.write(DEFINITIONS, SUITES.replace('test_left.py"', 'test_left.py", "source/left"'))
    assert "left" in repository.affected()


def test_passes_of_neighbouring_suites_merge(repository):
    """Two branches each record one suite."""
    repository.git("branch", "other")
    record_pass(repository.root / RECORD, "right", Pass("ours", 1))
    repository.commit()
    repository.git("checkout", "-q", "other")
    record_pass(repository.root / RECORD, "wide", Pass("theirs", 2))
    repository.commit()
    repository.git("merge", "-q", "--no-edit", "--no-gpg-sign", "@{-1}")
    passes = read_passes(repository.root / RECORD)
    assert (passes["right"], passes["wide"]) == (Pass("ours", 1), Pass("theirs", 2))


@pytest.mark.parametrize(
    ("file", "hint"), [(RECORD, "an empty digest"), (".git/HEAD", "name the tests")]
)
def test_an_unusable_checkout_gets_a_hint(repository, capsys, file, hint):
    """Not a traceback."""
    repository.write(file, "<<<<<<< HEAD\n")
    assert repository.run("list") == 2
    assert hint in capsys.readouterr().err


def test_each_suite_has_its_turn_in_the_rotation(repository):
    """Only the suites of the complete run are left out."""
    first = []
    for _ in range(3):
        first.append(repository.queue()[0].suite.name)
        repository.commit()
    assert sorted(first) == ["left", "right", "wide"]


def test_a_slow_machine_starts_fewer_suites():
    """A fast one does not start more, since the next suite may not be faster."""
    slow, fast = Budget(deadline=1_000), Budget(deadline=1_000)
    slow.observe(expected_seconds=100, actual_seconds=200)
    fast.observe(expected_seconds=100, actual_seconds=50)
    assert (slow.allows(400, now=200), slow.allows(401, now=200)) == (True, False)
    assert (fast.allows(800, now=200), fast.allows(801, now=200)) == (True, False)


def test_ci_names_what_it_deferred(repository, simulated, capsys):
    """Affected suites run while they fit, and the rest are listed by their reason."""
    repository.write("source/left/code.py", "bug")
    assert repository.run("ci", "--seconds=250") == 0
    assert simulated.ran == ["quick", "left"]
    output = capsys.readouterr().out
    assert "Deferred, although affected: wide\nDeferred, not affected: right\n" in output
    assert output.endswith("\n2 passed in 200.00s\n")


def test_ci_spends_the_remaining_time_on_other_suites(repository, simulated):
    """It fails if any of them does."""
    simulated.failing = {"right"}
    repository.write("source/left/code.py", "bug")
    assert repository.run("ci", "--seconds=9999") == 1
    assert simulated.ran == ["quick", "left", "wide", "right"]


def test_the_complete_run_resumes_with_failed_and_changed_suites(repository, simulated):
    """Without --resume it starts again from the beginning."""
    simulated.failing = {"right"}
    assert repository.run("all") == 1
    assert simulated.ran == ["quick", "wide", "left", "right", "long"]
    simulated.ran, simulated.failing = [], set()
    repository.write("source/right/code.py", "fix")
    assert repository.run("all", "--resume") == 0
    assert simulated.ran == ["quick", "wide", "right"]
    assert repository.affected() == []
    simulated.ran = []
    assert repository.run("all", "--resume") == 0
    assert simulated.ran == []
    assert repository.run("all") == 0
    assert len(simulated.ran) == 5


def test_resuming_runs_a_suite_that_failed_for_someone_else(repository, simulated):
    """Their record arrives with a pull, while this clone still remembers its own pass."""
    assert repository.run("all") == 0
    revoke_pass(repository.root / RECORD, "left")
    simulated.ran = []
    assert repository.run("all", "--resume") == 0
    assert simulated.ran == ["left"]


def test_a_conftest_at_the_top_affects_all_suites(repository):
    """So does what it imports."""
    repository.write("conftest.py", "import fixtures")
    repository.write("fixtures.py", "")
    inputs = Checkout(repository.root).inputs(load_suites(repository.root)["left"])
    assert {"conftest.py", "fixtures.py"} <= inputs


def test_a_link_to_a_folder_is_an_input(repository):
    """Git tracks it like a file."""
    link, suite = repository.root / "source/left/data", load_suites(repository.root)["left"]
    digests = {Checkout(repository.root).digest(suite)}
    for target in ("../right", "../../checks"):
        link.unlink(missing_ok=True)
        link.symlink_to(target)
        digests.add(Checkout(repository.root).digest(suite))
    assert len(digests) == 3


@pytest.mark.parametrize("file", ["requirements-dev.lock", "source/native.c", DEFINITIONS])
@pytest.mark.parametrize("arguments", ["all", "run left right", "ci --seconds 9999"])
def test_a_run_stops_when_the_dependencies_change(repository, monkeypatch, capsys, arguments, file):
    """Later suites would pass with what was installed or compiled before, and be recorded."""

    def run_suite(checkout, suite, arguments):
        repository.write(file, SUITES + "# new")
        return Result(suite.name, passed=1)

    monkeypatch.setattr(command, "run_suite", run_suite)
    assert repository.run(*arguments.split()) == 2
    assert "changed during the run" in capsys.readouterr().err
    assert "right" not in read_passes(repository.root / RESULTS / "progress.json")


def test_the_complete_run_fails_if_files_change_after_their_suite(repository, monkeypatch, capsys):
    """A pull during the run must not leave a green result for code that nothing has tested."""

    def run_suite(checkout, suite, arguments):
        if suite.name == "right":
            repository.write("source/left/code.py", "bug")
        return Result(suite.name, passed=1)

    monkeypatch.setattr(command, "run_suite", run_suite)
    assert repository.run("all") == 1
    assert "for the current files: quick wide left" in capsys.readouterr().out


def test_ci_warns_that_the_next_run_may_defer_a_failed_suite(repository, simulated, capsys):
    """CI cannot commit, so the failure is not on record for the next run."""
    simulated.failing = {"left"}
    assert repository.run("ci", "--seconds=9999") == 1
    assert "may defer left, and so pass without a fix" in capsys.readouterr().out


def test_a_failure_revokes_an_earlier_pass(repository, simulated):
    """The suite is affected again, although none of its inputs has changed."""
    simulated.failing = {"left"}
    assert repository.run("run", "left") == 1
    assert repository.affected() == ["left"]


def test_an_interrupted_run_revokes_an_earlier_pass(repository, monkeypatch):
    """People interrupt a run when they see a test fail."""
    monkeypatch.setattr(command, "run_suite", Mock(side_effect=KeyboardInterrupt))
    with pytest.raises(KeyboardInterrupt):
        repository.run("run", "left")
    assert repository.affected() == ["left"]


def test_a_partial_run_is_not_recorded(repository, simulated, monkeypatch):
    """Arguments for pytest may have left tests out."""
    repository.write("source/left/code.py", "bug")
    assert repository.run("run", "left", "--pytest=-k one") == 0
    monkeypatch.setenv("PYTEST_ADDOPTS", "--last-failed")
    assert repository.run("run", "left") == 0
    assert "left" in repository.affected()


def test_a_run_during_which_files_changed_is_not_recorded(repository, monkeypatch):
    """Otherwise a stash and pop during the run would record a pass for the stashed code."""

    def run_suite(checkout, suite, arguments):
        repository.write("source/left/code.py", "")
        repository.write("source/left/code.py", "bug")
        return Result(suite.name, passed=1)

    monkeypatch.setattr(command, "run_suite", run_suite)
    repository.write("source/left/code.py", "bug")
    os.utime(repository.root / "source/left/code.py", (0, 0))
    assert repository.run("run", "left") == 0
    assert "left" in repository.affected()


@pytest.mark.parametrize("arguments", [["ci", "--seconds=999"], ["all"]], ids=["ci", "all"])
def test_a_full_run_refuses_options_for_pytest(repository, simulated, monkeypatch, arguments):
    """A leftover -k would make it pass without most tests."""
    monkeypatch.setenv("PYTEST_ADDOPTS", "-k one")
    assert repository.run(*arguments) == 2
    assert simulated.ran == []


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
    assert "\n2 failed, 0 passed, 1 flaky in " in output
    assert "right" in repository.affected()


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


def test_a_flaky_suite_becomes_affected(repository):
    """The run succeeds, but it revokes the suite's earlier pass."""
    test = "@pytest.mark.ray\ndef test_it(cluster): pass"
    repository.write("checks/test_left.py", HEADER + SLOW_SETUP + test)
    digest = Checkout(repository.root).digest(load_suites(repository.root)["left"])
    record_pass(repository.root / RECORD, "left", Pass(digest, 100))
    assert repository.run("run", "left") == 0
    assert repository.affected() == ["left"]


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
    assert repository.affected() == []
    report = json.loads((repository.root / RESULTS / "left.json").read_text())
    assert list(report["tests"]) == ["checks/test_left.py::test_server"]
    assert "server" in report["fixtures"]
    pid = int((repository.root / "pid").read_text())
    leaked = [process for process in psutil.process_iter() if process.pid == pid]
    _, alive = psutil.wait_procs(leaked, timeout=10)
    assert [process for process in alive if process.status() != psutil.STATUS_ZOMBIE] == []


def test_a_slow_test_without_a_suite_fails_the_quick_one(repository, capfd):
    """Its error says where to add it."""
    repository.write("checks/test_new.py", HEADER + "def test_forgotten(): pass")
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


DROPPING_WRAPPER = """
import pytest

@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(items):
    yield
    del items[1:]
"""


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("pytest.ini", PYTEST_INI.replace("addopts =", "addopts = -k first")),
        ("pytest.ini", PYTEST_INI.replace("addopts =", "addopts = --lf")),
        ("checks/conftest.py", "def pytest_collection_modifyitems(items): del items[1:]"),
        ("checks/conftest.py", DROPPING_WRAPPER),
    ],
    ids=["option", "last failed", "hook", "wrapper"],
)
def test_a_permanent_filter_fails_the_suite(repository, file, text):
    """It would leave tests out of every run."""
    repository.write(file, text)
    repository.write(
        "checks/test_left.py", HEADER + "def test_first(): pass\ndef test_second(): pass"
    )
    assert repository.run("run", "left") == 1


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


def test_a_replaced_source_is_compiled_again(repository, monkeypatch):
    """Python would trust its bytecode, because the size and the time are the same."""
    monkeypatch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)
    repository.write("checks/test_left.py", HEADER + "def test_it(): import source.left.code")
    for code, status in (("assert 1", 0), ("assert 0", 1)):
        repository.write("source/left/code.py", code)
        os.utime(repository.root / "source/left/code.py", (1e9, 1e9))
        assert repository.run("run", "left") == status


def test_a_deleted_package_cannot_be_imported(repository, monkeypatch):
    """Its bytecode would keep the folder, which Python takes for a namespace package."""
    monkeypatch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)
    repository.write("source/left/old/__init__.py", "")
    repository.write("checks/test_left.py", HEADER + "def test_it(): import source.left.old")
    repository.commit()
    assert repository.run("run", "left") == 0
    repository.git("rm", "-qr", "source/left/old")
    assert repository.run("run", "left") == 1


def test_a_failure_counts_although_the_record_was_restored(repository, monkeypatch):
    """The record looks modified during a run, which invites a git restore."""

    def run_suite(checkout, suite, arguments):
        repository.git("restore", RECORD)
        return Result(suite.name, failed=["test_it"])

    monkeypatch.setattr(command, "run_suite", run_suite)
    assert repository.run("run", "left") == 1
    assert repository.affected() == ["left"]


def test_a_suite_is_affected_while_it_runs(repository, monkeypatch):
    """So it stays affected if the runner is killed. It cannot be started a second time."""
    seen = []

    def run_suite(checkout, suite, arguments):
        seen.extend(repository.affected())
        assert repository.run("run", "left") == 2
        return Result(suite.name, passed=1)

    monkeypatch.setattr(command, "run_suite", run_suite)
    assert repository.run("run", "left", "--pytest=-x") == 0
    assert (seen, repository.affected()) == (["left"], [])


@pytest.mark.parametrize("removal", ["rm source/right/more.py", "mv source/right/more.py more.py"])
def test_a_deleted_file_is_a_recent_change(repository, removal):
    """Its suite goes before one whose source changed earlier."""
    repository.write("source/right/more.py", "more = 1")
    repository.commit()
    repository.write("source/left/code.py", "changed = True")
    repository.commit()
    repository.git(*removal.split())
    repository.commit()
    checkout, suites = Checkout(repository.root), load_suites(repository.root)
    assert (checkout.age(suites["right"]), checkout.age(suites["left"])) == (1, 2)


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
    ("ci", "status", "counts"), [("", 0, "1 passed, 3 skipped"), ("true", 1, "3 failed, 1 passed")]
)
def test_skips_are_not_a_pass(repository, monkeypatch, capsys, ci, status, counts):
    """In CI they fail the suite. An expected failure counts as a skip."""
    monkeypatch.setenv("CI", ci)
    repository.write(DEFINITIONS, SUITES.replace("checks/test_left.py", "checks/*left*"))
    repository.write("checks/test_left.py", HEADER + SKIPS)
    repository.write("checks/left_test.py", HEADER + "pytest.importorskip('missing_module')")
    assert repository.run("run", "left") == status
    assert f"\n{counts} in " in capsys.readouterr().out
    assert "left" in repository.affected()


@pytest.mark.parametrize(
    "source",
    ["", "import missing_module", "import pytest; pytest.exit('no server', returncode=0)"],
    ids=["empty", "broken", "exits"],
)
def test_a_suite_that_runs_no_test_fails(repository, source):
    """It is never recorded as a pass."""
    repository.write("checks/test_left.py", f"# changed\n{source}")
    assert repository.run("run", "left") == 1
    assert repository.affected() == ["left"]
