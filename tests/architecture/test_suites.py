"""The suites cover the source, and a change selects the suite that would catch its bugs."""

from __future__ import annotations

import os
import re
import subprocess
from dataclasses import replace
from pathlib import PurePosixPath

import pytest

from tests.suites.changes import RECORD, Checkout, read_passes
from tests.suites.definitions import COMPLETE_RUN_MARKS, QUICK, ROOT, load_suites, matches

NOT_SOURCE = (".ci", "docs", "tests")
SUITES = load_suites(ROOT)
IN_CI = [suite for suite in SUITES.values() if suite.name != QUICK and not suite.complete_only]
LONGEST_SUITE_SECONDS = 15 * 60


@pytest.fixture(scope="module")
def checkout():
    return Checkout(ROOT)


def test_every_source_folder_belongs_to_a_suite(checkout):
    """A suite that protects a whole package does not count, so a new folder needs a decision."""
    patterns = [pattern for suite in IN_CI for pattern in suite.protects if "/" in pattern]
    patterns = [pattern for pattern in patterns if "*/" not in pattern]  # these name no folder
    in_folders = (file for file in checkout.files if "/" in file)
    source = [PurePosixPath(file) for file in in_folders if not matches(file, NOT_SOURCE)]
    protected = {file.parent for file in source if matches(str(file), patterns)}
    unprotected = sorted(map(str, {file.parent for file in source} - protected))
    assert unprotected == [], "Add these folders to `protects` in tests/suites/suites.toml."


def test_all_tests_are_where_the_suites_look(checkout):
    """The tests in templates belong to users' projects, and view_test.py is source."""
    everywhere = checkout.test_files(replace(SUITES[QUICK], files=["*"]))
    elsewhere = ["examples/templates", "features/batch/view_test.py"]
    assert [file for file in everywhere if not matches(file, ["tests", *elsewhere])] == []


def test_every_test_file_has_a_test(checkout):
    """Pytest silently ignores tests whose names do not begin as it expects."""
    a_test = re.compile(r"^(def test_|class Test|from tests\S+ import \*)", re.MULTILINE)
    files = checkout.test_files(SUITES[QUICK])
    assert [file for file in files if not a_test.search((ROOT / file).read_text())] == []


def test_all_tests_for_the_newest_ray_are_in_its_suite(checkout):
    """They also belong to another suite, so they would not fail for the lack of one."""
    files, mark = checkout.test_files(SUITES[QUICK]), SUITES["newest-ray"].mark
    marked = {file for file in files if f"mark.{mark}" in (ROOT / file).read_text()}
    assert marked
    assert marked <= set(checkout.test_files(SUITES["newest-ray"]))


def test_make_uninstalls_what_leaves_the_lock(tmp_path):
    """Otherwise tests that still import it would pass here, and fail in a new environment."""
    (uv := tmp_path / ".venv/bin/uv").parent.mkdir(parents=True)
    uv.write_text('#!/bin/sh\necho "$@" >> calls\n')
    uv.chmod(0o755)
    make = ["make", "-f", ROOT / "Makefile", "-B", "-o", ".venv/.ready", ".venv/.ready-dev"]
    for lock in ("a==1\na-b==1 ; os_name == 'nt'\nc==1\n    # via a\n", "a==2\nc==1\nd==1\n"):
        (tmp_path / "requirements-dev.lock").write_text(lock)
        subprocess.run(make, cwd=tmp_path, check=True)
    calls = (tmp_path / "calls").read_text().splitlines()
    assert [call for call in calls if "uninstall" in call] == ["pip uninstall --quiet a-b"]


def test_make_installs_again_after_an_older_lock_is_restored(tmp_path):
    """By its time of modification alone, the environment would be up to date."""
    (stamp := tmp_path / ".venv/.ready-dev").parent.mkdir()
    (lock := tmp_path / "requirements-dev.lock").touch()
    stamp.touch()
    os.utime(lock, (1e9, 1e9))
    make = ["make", "-qf", ROOT / "Makefile", "-o", ".venv/.ready", ".venv/.ready-dev"]
    for offset, status in ((60, 0), (-60, 1)):
        os.utime(stamp, (lock.stat().st_ctime + offset,) * 2)
        assert subprocess.run(make, cwd=tmp_path, check=False).returncode == status


def test_only_the_top_conftest_adds_marks(checkout):
    """Marks decide a test's suite, and each suite loads other folders: a test could be in none."""
    conftests = [file for file in checkout.files if file.endswith("/conftest.py")]
    marking = [file for file in conftests if "add_marker" in (ROOT / file).read_text()]
    assert marking == ["tests/conftest.py"]


def test_every_pattern_matches_a_file(checkout):
    """Otherwise a suite would silently stop protecting code that has moved."""
    patterns = {pattern for suite in SUITES.values() for pattern in (*suite.files, *suite.protects)}
    stale = [each for each in patterns if not any(matches(f, [each]) for f in checkout.files)]
    assert stale == []
    assert [each for each in patterns if "**" in each] == [], "Name the folder instead of **."


def test_every_server_can_be_fetched():
    """A suite names modules of tests/servers that have a command."""
    for server in {server for suite in SUITES.values() for server in suite.servers}:
        assert '__name__ == "__main__"' in (ROOT / f"tests/servers/{server}.py").read_text()


def test_ci_depends_on_no_new_release_or_random_example():
    """Suites whose result can change while the code does not are left to the complete run."""
    for suite in IN_CI:
        assert suite.mark not in COMPLETE_RUN_MARKS, suite.name
        assert suite.environment is None, suite.name
        assert suite.examples != "fresh", suite.name


def test_every_suite_fits_into_ci():
    """A longer suite would be deferred every time; split it."""
    passes = read_passes(ROOT / RECORD)
    seconds = {suite.name: passes[suite.name].seconds for suite in IN_CI if suite.name in passes}
    assert [name for name in seconds if seconds[name] > LONGEST_SUITE_SECONDS] == []


@pytest.mark.parametrize(
    ("file", "suite"),
    [
        ("features/online/cassandra/store.py", "cassandra"),
        ("tests/servers/cassandra.py", "cassandra"),
        ("features/stream/kafka/log.py", "kafka"),
        ("hatch_build.py", "package"),
        ("app/deployments/service/rollouts.py", "outages"),
        ("genai_gateway/providers/openai.py", "language-models"),
        ("configs/haproxy.cfg", "recovery"),
        ("docs/serving.md", "manual"),
        ("app/deployments/commands/predictions.py", "platform"),
    ],
)
def test_a_file_affects_the_suite_that_tests_it(checkout, file, suite):
    """It is an input of that suite, and of few others."""
    affected = [each.name for each in IN_CI if file in checkout.inputs(each)]
    assert suite in affected
    assert len(affected) <= len(IN_CI) // 3
