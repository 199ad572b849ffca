"""Records that no erasure rewrites have no row values, and reports about an erasure are true."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.conftest import Tondo
from tests.support.app.erasure_teams import apply, ingest, source, view
from tests.support.app.erasure_world import KEY, NOON, held
from tests.support.result_types import mismatches
from tondo.app.catalog.run_phases import FAILED
from tondo.app.catalog.run_status import build_run_status
from tondo.app.check_failures import to_inconclusive_check
from tondo.app.governance.erasure.results import ErasureResult
from tondo.app.governance.erasure.service.proof import write_proof
from tondo.app.installation.audit_log.record import read_audit_entries
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.monitoring.alerts.policy.findings import Alert
from tondo.app.row_values import redact_all_values, redact_row_values
from tondo.features import Entity
from tondo.features.online.materialize import materialize
from tondo.features.reading.column import ColumnContext

CARD, TAPS = Entity("card", key="card"), source("taps")
ERASE = "features", "erase", "card", "--key", f"card={KEY}", "--yes", "-o", "json"
AT = "2013-11-01T11:00:00Z"


@pytest.fixture
def platform(tondo_home: Path) -> Platform:
    """An installation with a card entity and a view."""
    made = open_platform(None)
    apply(made, "ann", CARD, TAPS, view("tapping", CARD, TAPS))
    return made


@pytest.mark.parametrize(
    "row", [f"a,c1,1,{KEY},{AT},{AT}", f"a,c1,1,1.5,{KEY},{AT}"], ids=["as a number", "as a time"]
)
def test_a_failed_ingest_leaves_no_value_in_the_home(
    platform: Platform, tondo: Tondo, tmp_path: Path, row: str
) -> None:
    """The user sees the value, and the audit log names only the file."""
    path = tmp_path / "shifted.csv"
    path.write_text(f"id,card,shop,x,at,known\nb,c2,1,1.5,{AT},{AT}\n{row}\n")
    ran = tondo("features", "ingest", "taps", path)
    assert (ran.code, KEY in ran.err) == (1, True), ran.err
    assert "shifted.csv" in list(read_audit_entries(platform))[-1].reason
    assert held(platform.home.root, KEY) == []


@given(st.text("a'\"\\ \n:"), st.text("a'\"\\ \n:"))
def test_values_are_removed_whatever_quotes_they_have(before: str, after: str) -> None:
    """From the audit log, statuses and alerts; storing a text again does not change it."""
    value = f"{before}4711{after}"
    bad = [
        ColumnContext("a.csv", "x").value_error(0, each, "is bad", "").what
        for each in (value, 4711)
    ]
    for text in (*bad, f"KeyError: {value!r}", f"ValueError: can't read {[value.encode()]!r}"):
        status, alert = build_run_status(FAILED, text, 1, {}), Alert("Run/r", "job", text)
        assert "4711" not in f"{status} {alert} {redact_all_values(text)}"
        assert redact_row_values(alert.text) == alert.text
    assert "4711" not in to_inconclusive_check(KeyError(value)).why
    assert redact_all_values(f"card={value!r} is not an int") == "card='…' is not an int"
    assert redact_all_values(f"in train: OSError: {value}") == "in train: OSError"


def test_names_that_the_reader_needs_are_kept() -> None:
    """The audit log keeps columns, and a status all other names too."""
    missing = "a.csv has no column 'x'"
    assert redact_all_values(missing) == missing
    for text in ("there is no source 'taps'", "ModuleNotFoundError: No module named 'torch'"):
        assert redact_row_values(text) == text


@pytest.mark.parametrize("name", ["bob.tapping", f"bob.{'t' * 80}"])
def test_online_files_of_another_project_are_not_reported(
    platform: Platform, tondo: Tondo, tmp_path: Path, name: str
) -> None:
    """Their names have no dot, and only the start of a long name."""
    entity, taps = Entity("bob.badge", key="card"), source("bob.taps", table="lake.bob_taps")
    tapping = view(name, entity, taps)
    apply(platform, "bob", entity, taps, tapping)
    ingest(taps, tmp_path)
    materialize(tapping, platform.lake(), platform.online(), NOON, now=platform.clock.now())
    ran = tondo(*ERASE)
    assert ran.code == 0, ran.err
    assert held(platform.home.online, KEY)


def test_leftovers_in_the_home_and_a_backup_are_one_failure(
    platform: Platform, tondo: Tondo, tmp_path: Path
) -> None:
    """Restoring that backup then asks for the erasure again."""
    (platform.home.root / "notes.txt").write_text(KEY)
    assert tondo("backup", tmp_path / "backups").code == 0
    ran = tondo(*ERASE)
    assert (ran.code, "was not fully erased" in ran.data["left"][-1]) == (1, True)
    assert [c.outcome for c in read_audit_entries(platform) if c.action == "erase"] == ["failed"]
    lost = tondo("restore", tmp_path / "backups", "-o", "json").data
    assert "erasure" in [row["what"] for row in lost]


@pytest.mark.sampled
@pytest.mark.parametrize(("folder", "is_undone"), [("backups", False), ("copy", True)])
def test_restore_repeats_an_erasure_unless_it_cleaned_that_backup(
    platform: Platform, tondo: Tondo, tmp_path: Path, folder: str, is_undone: bool
) -> None:
    """A copy from before the erasure has the same name, and still has the key."""
    ingest(TAPS, tmp_path)
    assert tondo("backup", tmp_path / "backups").code == 0
    shutil.copytree(tmp_path / "backups", tmp_path / "copy")
    assert tondo(*ERASE).code == 0
    lost = tondo("restore", tmp_path / folder, "-o", "json").data
    assert ("erasure" in [row["what"] for row in lost]) == is_undone
    assert held(platform.home.root, KEY) == []


def test_cleaning_only_a_backup_works_with_a_proof_of_an_earlier_release(
    platform: Platform, tondo: Tondo, tmp_path: Path
) -> None:
    """Such a proof has neither ``related`` nor ``remains``."""
    ingest(TAPS, tmp_path)
    assert tondo("backup", tmp_path / "backups").code == 0
    unmounted = (tmp_path / "backups").rename(tmp_path / "unmounted")
    proof = tondo(*ERASE).data
    assert mismatches(ErasureResult, proof) == []
    del proof["related"], proof["remains"], proof["nothingToDo"]
    write_proof(platform.home.erasures, proof)
    unmounted.rename(tmp_path / "backups")
    ran = tondo(*ERASE, "-o", "table")
    assert (ran.code, "rows erased" in ran.out) == (0, True), ran.err
