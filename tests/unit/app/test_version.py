"""A later commit has a higher version, however its files were obtained."""

from __future__ import annotations

import runpy
import shutil

import pytest
from packaging.version import Version

from tests.support.environments import run_outside
from tests.support.paths import ROOT


def version_in(folder):
    return Version(runpy.run_path(str(folder / "app/version.py"))["current_version"]())


def commit(folder, second):
    git = ("git", "-c", "user.name=a", "-c", "user.email=a@b.c", "-c", "commit.gpgsign=false")
    date = f"{1_800_000_000 + second} +0000"
    run_outside(folder, *git, "commit", "--allow-empty", "-am", "a", GIT_COMMITTER_DATE=date)
    return version_in(folder)


@pytest.fixture
def clone(tmp_path):
    (tmp_path / "clone/app").mkdir(parents=True)
    for name in ("app/version.py", ".gitattributes"):
        shutil.copy(ROOT / name, tmp_path / "clone" / name)
    run_outside(tmp_path / "clone", "sh", "-c", "git init && git add .")
    return tmp_path / "clone"


def test_versions_rise_even_if_the_clock_does_not(clone):
    versions = [Version("0.2.0"), *(commit(clone, s) for s in (0, 9, *[10] * 9, 3, 86_400))]
    assert versions == sorted(set(versions))
    assert versions[-1].local.endswith(run_outside(clone, "git", "rev-parse", "HEAD")[:8])


@pytest.mark.parametrize(
    "copy",
    ["git clone --depth 1 file://$PWD ../copy", "git archive --prefix=copy/ HEAD | tar xC .."],
)
def test_a_copy_without_history_is_in_order(clone, copy):
    earlier = [commit(clone, second) for second in range(3)][-2]
    run_outside(clone, "sh", "-c", copy)
    assert earlier < version_in(clone.with_name("copy")) < commit(clone, 3)


def test_edits_show_and_a_surrounding_repository_does_not(clone):
    clean = commit(clone, 0)
    (clone / ".gitattributes").write_text("")
    assert str(version_in(clone)) == f"{clean}.dirty"
    shutil.copytree(clone / "app", clone / "vendored/app")
    assert str(version_in(clone / "vendored")) == clean.base_version
