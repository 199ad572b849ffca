"""Every attempt is listed once, with the outcome that it really had."""

from __future__ import annotations

import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

import tondo as api
from tests.conftest import Tondo
from tondo.app.catalog import run_phases, run_status
from tondo.app.errors import BadInput, Cancelled, Conflict, NotFound, QuotaUsedUp, TondoError
from tondo.app.governance.audit.commands.watch import _format_change
from tondo.app.governance.audit.service.log import (
    NOW_TOKEN,
    changes_since,
    list_changes,
    verify_logs,
)
from tondo.app.installation.audit_log import chain_writer
from tondo.app.installation.audit_log.record import audit_attempt, record_change
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.operations.audit_entries import call_outcome
from tondo.app.terminal.output import Output
from tondo.genai_gateway.records.chain import encode_chained_line
from tondo.serving.errors import Forbidden

BLOCKED = """
import sys
from tondo.app.installation.audit_log.record import current_operation_id, audit_attempt
from tondo.app.installation.compose import open_platform

current_operation_id.set(sys.argv[1])
with audit_attempt(open_platform(), "Source", "orders", "ingest"):
    print(flush=True)
    input()
"""


@pytest.fixture
def platform() -> Platform:
    """An empty installation."""
    platform = open_platform()
    platform.home.make()
    return platform


def outcomes(platform: Platform, of: str = "") -> list[tuple[str, str]]:
    return [(row["action"], row["outcome"]) for row in list_changes(platform, of)]


@pytest.mark.parametrize(
    ("error", "outcome"),
    [
        (BadInput("no such column"), "failed"),
        (ValueError("anything"), "failed"),
        (Forbidden("not an owner"), "refused"),
        (QuotaUsedUp("project shop is full"), "refused"),
        (Conflict("no column is named (Quota/teams)"), "failed"),
        (Cancelled("by ann"), "cancelled"),
        (KeyboardInterrupt(), "cancelled"),
    ],
)
def test_an_attempt_that_raises_is_one_row_with_its_outcome(
    platform: Platform, tondo: Tondo, error: BaseException, outcome: str
) -> None:
    """In the JSON, in the table and in the watch; readers of ``action`` alone see it too."""
    token = changes_since(platform, NOW_TOKEN)["next"]
    with pytest.raises(type(error)), audit_attempt(platform, "Key", "ci", "grant", "owner"):  # noqa: PT012
        assert outcomes(platform) == [("grant", "running")]
        assert changes_since(platform, token)["changes"] == []
        raise error
    assert outcomes(platform) == [("grant failed", outcome)]
    assert tondo("audit").out.splitlines()[1].split()[3:6] == ["grant", outcome, "Key/ci"]
    (change,) = changes_since(platform, token)["changes"]
    assert f"grant  [{outcome}]  Key/ci" in _format_change(change, Output.table)
    assert changes_since(platform, change["token"])["changes"] == []


@pytest.mark.sampled
@pytest.mark.parametrize("is_cancelled", [False, True])
def test_a_killed_attempt_is_not_done(platform: Platform, is_cancelled: bool) -> None:
    """It runs while its process lives. Then it is interrupted, unless its caller cancelled it."""
    work = platform.home.work / ("a" * 32)
    command = [sys.executable, "-c", BLOCKED, work.name]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        assert outcomes(platform) == [("ingest", "running")]
        if is_cancelled:
            work.mkdir(parents=True)
            (work / "cancelled").touch()
        process.kill()
        process.wait()
    outcome = "cancelled" if is_cancelled else "interrupted"
    assert [row["outcome"] for row in changes_since(platform)["changes"]] == [outcome]
    assert outcomes(platform) == [("ingest failed", outcome)]


def test_a_change_stays_done_if_the_disk_fills_up_meanwhile(
    platform: Platform, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The caller gets no error, and the line is appended once there is space."""

    def full(*arguments: object) -> None:
        raise OSError("no space is left")

    with monkeypatch.context() as patch:
        with audit_attempt(platform, "Source", "orders", "ingest"):
            patch.setattr(chain_writer, "last_line", full)
        assert outcomes(platform) == [("ingest", "done")]
    assert outcomes(platform) == [("ingest", "done")]
    assert len(platform.home.changes.read_text().splitlines()) == 1


def test_operations_have_their_true_outcomes(tondo: Tondo, shop: Path, tmp_path: Path) -> None:
    """Also dry runs, and the failures of those whose success leaves its own entry."""
    tondo("apply", shop, "--yes")
    platform, store = open_platform(), api.open()
    before = len(list_changes(platform))
    tondo("lake", "maintain", "--dry-run")
    tondo("lake", "maintain")
    with pytest.raises(NotFound):
        store.delete("Deployment", "absent")
    (tmp_path / "a-file").touch()
    assert tondo("backup", tmp_path / "a-file" / "backups").code != 0
    rows = list_changes(platform)[before:]
    assert [(row["subject"], row["outcome"]) for row in rows] == [
        ("Table/all", "dry run"),
        ("Table/all", "done"),
        ("Deployment/absent", "failed"),
        ("Platform/backup", "failed"),
    ]


@pytest.mark.parametrize(
    ("operation", "result", "outcome"),
    [
        ("cancel", {"phase": run_phases.CANCELLED}, "done"),
        ("cancel", {"phase": run_phases.SUCCEEDED}, "failed"),
        ("publish", [{"problem": ""}], "done"),
        ("publish", [{"problem": ""}, {"problem": "the catalog is down"}], "failed"),
    ],
)
def test_a_result_may_report_a_failure(operation: str, result: Any, outcome: str) -> None:
    """A run that ended before it was cancelled, or a table that was not published."""
    assert call_outcome(operation, None, result)[0] == outcome


def test_a_training_has_the_outcome_of_its_run(platform: Platform) -> None:
    """It is listed when it begins, but is not done before it has succeeded."""
    ends = {
        run_phases.RUNNING: "running",
        run_phases.SUCCEEDED: "done",
        run_phases.FAILED: "failed",
    }
    with platform.catalog_writer("a test") as catalog:
        for end in ends:
            for phase in (run_phases.PENDING, end):
                status = run_status.build_run_status(phase, "", 1, {})
                run_status.save_run(catalog, f"m-{end.lower()}", {"model": "shop.m"}, status)
    assert outcomes(platform) == [("create", outcome) for outcome in ends.values()]


def test_lines_of_format_1_are_read_and_continued(platform: Platform) -> None:
    """They claim no success, since they were written before the attempt."""
    old = [
        ("ingest", "Source", "orders", "rows=a.csv"),
        ("ingest", "Source", "orders", "rows=b.csv"),
        ("ingest failed", "Source", "orders", "a column is missing"),
        ("maintain", "Table", "all", "dryRun=True"),
        ("refuse", "Access", "/api/v1/keys", "GET: Forbidden, 1,200 times"),
    ]
    platform.home.changes.parent.mkdir()
    hashed = "0" * 64
    with platform.home.changes.open("wb") as file:
        for at, entry in enumerate(old, 1):
            record = dict(zip(("action", "kind", "name", "what"), entry, strict=True))
            hashed, line = encode_chained_line(hashed, {"at": at, "actor": "ann", **record})
            file.write(line)
    record_change(platform, "Platform", "backup", "restore")
    assert [(r["outcome"], r["what"], r["reason"], r["count"]) for r in list_changes(platform)] == [
        ("unknown", "rows=a.csv", "", 1),
        ("failed", "rows=b.csv", "a column is missing", 1),
        ("dry run", "dryRun=True", "", 1),
        ("refused", "GET: Forbidden, 1,200 times", "", 1200),
        ("done", "", "", 1),
    ]
    assert {row["problem"] for row in verify_logs(platform)} == {""}


def test_tokens_of_earlier_releases_still_resume(platform: Platform) -> None:
    """They have no third part; one with a wrong third part is from another log."""
    record_change(platform, "Platform", "backup", "restore")
    token = changes_since(platform, NOW_TOKEN)["next"]
    assert changes_since(platform, token.rpartition("-")[0]) == {"changes": [], "next": token}
    with pytest.raises(Conflict):
        changes_since(platform, f"{token}1")


def test_secrets_in_names_and_errors_are_not_written(platform: Platform) -> None:
    """Such as a key that was pasted in place of its name."""
    store = api.open()
    keys = [platform.keys().create("ci"), store.create_llm_key("notes")]
    for key in keys:
        with pytest.raises(TondoError):
            store.revoke_llm_key(key)
    error = BadInput("https://hooks.test/T1/hunter2 redis://a:hunter2@db password=hunter2\x1b")
    with suppress(BadInput), audit_attempt(platform, "Platform", "alerts", "test alerts"):
        raise error
    text = platform.home.changes.read_text()
    assert len(text.splitlines()) == 4
    assert [secret for secret in (*keys, "hunter2", "u001b") if secret in text] == []
