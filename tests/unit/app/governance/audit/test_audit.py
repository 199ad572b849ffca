"""The audit: who changed which resource or model version, and whether that was altered."""

from __future__ import annotations

import sqlite3
from errno import ENOSPC
from functools import partial
from pathlib import Path

import pytest

import tondo as api
from tests.conftest import Tondo
from tondo.app.api.agents.tools import TOOLS
from tondo.app.control.service import ControlService
from tondo.app.errors import Unavailable
from tondo.app.governance.audit.service.checkpoints import checkpoint_audit_logs
from tondo.app.installation.audit_log import chain_writer
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.installation.gateway_home import LlmHome
from tondo.training.gallery import ModelVersion


@pytest.fixture
def platform(tondo: Tondo, shop: Path) -> Platform:
    """An applied project with a champion that was undeployed."""
    tondo("apply", shop, "--yes")
    tondo("delete", "Deployment/fraud", "--yes")
    with open_platform().gallery_writer("a test") as gallery:
        gallery.create(ModelVersion("shop.fraud", "a" * 64, "fraud", owner="ann"))
        gallery.move_alias("shop.fraud", "champion", 1, None, actor="bob", reason="first")
    return open_platform()


def test_changes_are_listed(platform: Platform, tondo: Tondo) -> None:
    """By subject, by person and by time, resources and models together."""

    def subjects(*given: str) -> list[str]:
        return [row["subject"] for row in tondo("audit", *given, "-o", "json").data]

    assert len(subjects()) == 10
    assert subjects("--of", "deployment") == ["Deployment/fraud"] * 2
    assert subjects("--of", "Deployment/fraud", "--since", "1h") == ["Deployment/fraud"] * 2
    assert subjects("--of", "Deployment/frau") == []
    assert subjects("--of", "shop.fraud") == ["shop.fraud:1", "shop.fraud@champion"]
    assert subjects("--actor", "ann") == ["shop.fraud:1"]
    assert subjects("--since", "9999-01-01Z") == []
    (moved,) = api.open().audit(actor="bob")
    assert (moved["action"], moved["what"]) == ("move_alias", "version none -> 1")
    assert moved["reason"] == "first"
    assert "shop.fraud@champion" in tondo("audit").out
    assert tondo("audit", "--of", "Nothing/x").code == 2
    assert tondo("audit", "--since", "soon").code == 2


def test_an_altered_audit_is_found(platform: Platform, tondo: Tondo) -> None:
    """The command fails, and names the log with its first wrong entry; before, none had any."""
    intact = tondo("audit", "verify", "-o", "json").data
    found = [(row["log"], row["entries"], row["problem"]) for row in intact]
    assert found == [("catalog", 8, ""), ("models", 2, "")]
    assert list(api.open().verify_audit()) == intact
    with sqlite3.connect(platform.home.catalog) as db:
        db.execute("DELETE FROM events WHERE action = 'delete'")
    db.close()
    gateway = LlmHome.of(platform).audit
    gateway.mkdir(parents=True)
    (gateway / "1-a.jsonl").write_text('{"hash":"0","record":{}}\n')
    checked = tondo("audit", "verify")
    assert checked.code == 1
    assert "the audit log is truncated after entry 7 of 8" in checked.out
    assert "the audit log was changed at line 1" in checked.out
    assert "the audit log was altered" in checked.err


def test_every_change_is_on_record_before_it_is_made(
    platform: Platform, tondo: Tondo, shop: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Those that leave no version or resource have an entry; without one, nothing changes."""
    payments = shop / "paid.csv"
    payments.write_text("card,amount,paid_at\na,1.0,2013-01-01T00:00:00Z\n")
    assert tondo("features", "ingest", "payments", payments).code == 0
    api.open().create_llm_key("notes")
    api.open().create_key("ci", role="viewer")
    loaded = api.open().audit("Source/payments")[-1]
    assert (loaded["action"], loaded["what"]) == ("ingest", "rows=paid.csv")
    assert [row["subject"] for row in api.open().audit("llmkeys")] == ["LlmKey/notes"]

    full = OSError(ENOSPC, "the disk is full")
    monkeypatch.setattr(chain_writer, "last_line", partial(_raise, full))
    monkeypatch.setattr(ControlService, "note", partial(_raise, Unavailable("the disk is full")))
    before = api.open().tables()
    assert tondo("features", "ingest", "payments", payments, "--again").code != 0
    with pytest.raises(Unavailable, match="full"):
        api.open().create_llm_key("more")
    with pytest.raises(Unavailable, match="full"):
        api.open().revoke_key("ci")
    assert api.open().tables() == before
    assert [key["name"] for key in api.open().llm_keys()] == ["notes"]
    assert [key["name"] for key in tondo("keys", "list", "-o", "json").data] == ["ci"]


def _raise(error: Exception, *about: object, **more: object) -> None:
    raise error


def test_a_record_that_is_gone_is_missed(platform: Platform, tondo: Tondo) -> None:
    """Each start of the platform marks how far they reach; what came later may only be added."""

    def problems() -> dict[str, str]:
        rows = tondo("audit", "verify", "-o", "json").data
        return {row["log"]: row["problem"] for row in rows if row["problem"]}

    for name in ("one", "two"):
        api.open().create_llm_key(name)
    checkpoint_audit_logs(platform)
    api.open().create_llm_key("three")
    assert problems() == {}
    record = platform.home.changes
    lines = record.read_bytes().splitlines(keepends=True)
    record.write_bytes(b"".join(lines[:2]))
    assert problems() == {}
    record.write_bytes(lines[0])
    assert problems() == {"control/changes.jsonl": "the log is missing or truncated"}
    record.write_bytes(b"".join([lines[0], *lines[2:]]))
    assert set(problems()) == {"control/changes.jsonl", "other changes"}
    record.unlink()
    assert set(problems()) == {"control/changes.jsonl"}


SELF_RECORDING = {
    "adapt_experiment",
    "apply",
    "create_key",
    "decide_experiment",
    "delete",
    "label",
    "order_rollout",
    "promote",
    "revoke_key",
    "silence",
    "train",
    "undo",
    "undo_adapter",
}
"""Operations whose success is a resource, a version or an entry by itself."""


def test_no_operation_changes_anything_without_a_record() -> None:
    """A new one has to say how the audit learns of it."""
    changing = {tool.operation for tool in TOOLS.values() if tool.operation.changes}
    silent = {operation.name for operation in changing if not operation.is_always_audited}
    assert silent == SELF_RECORDING
