"""Every test is in a suite that runs, with the dependencies that are locked."""

from __future__ import annotations

import os
import re
import subprocess

import pytest

from tests.suites.definitions import load_suites, matches, owner
from tests.suites.records import read_passes
from tests.support.paths import ROOT

SUITES = load_suites(ROOT)
TEST_FILES = sorted(ROOT.glob("tests/**/test_*.py"))


def test_every_test_file_has_a_test():
    """Pytest silently ignores tests whose names do not begin as it expects."""
    a_test = re.compile(r"^(def test_|class Test|from tests\S+ import \*)", re.MULTILINE)
    assert [file for file in TEST_FILES if not a_test.search(file.read_text())] == []


@pytest.mark.parametrize("name", ["cassandra", "newest"])
def test_a_suite_looks_at_all_files_with_its_mark(name):
    """Other suites would take these tests, so they would not fail for the lack of one."""
    suite = SUITES[name]
    marked = [f for f in TEST_FILES if f"mark.{suite.repeats or suite.mark}" in f.read_text()]
    assert marked
    patterns = [*suite.files, *SUITES["machines"].files]
    assert [f for f in marked if not matches(str(f.relative_to(ROOT)), patterns)] == []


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


def test_only_the_top_conftest_adds_marks():
    """Marks decide a test's suite, and each suite loads other folders: a test could be in none."""
    marking = [f for f in ROOT.glob("tests/**/conftest.py") if "add_marker" in f.read_text()]
    assert marking == [ROOT / "tests/conftest.py"]


def test_every_pattern_matches_a_file():
    patterns = {pattern for suite in SUITES.values() for pattern in suite.files}
    assert [each for each in patterns if "**" in each or not any(ROOT.glob(each))] == []


def test_every_file_has_a_suite_for_its_thorough_tests():
    """The quick suite would not notice, since it skips files that have no others."""
    files = [str(file.relative_to(ROOT)) for file in TEST_FILES]
    assert [file for file in files if not owner(SUITES.values(), file, {"thorough"})] == []


def test_every_recorded_pass_is_of_a_suite():
    assert read_passes(ROOT).keys() <= SUITES.keys()


def test_every_server_can_be_fetched():
    """A suite names modules of tests/servers that have a command."""
    for server in {server for suite in SUITES.values() for server in suite.servers}:
        assert '__name__ == "__main__"' in (ROOT / f"tests/servers/{server}.py").read_text()


def test_ci_depends_on_no_new_release_or_random_example():
    """Suites whose result can change while the code does not are left to the complete run."""
    unstable = [s for s in SUITES.values() if s.environment or s.examples == "fresh"]
    assert [suite.name for suite in unstable if not suite.is_long] == []
