"""What was spent, by whom and on what: read from the audit log as it grows."""

from __future__ import annotations

import json
import re
import threading
from pathlib import Path
from typing import Any

import pytest

from tests.support.genai_gateway.gateway_exchange import asking, exchange
from tests.support.genai_gateway.gateway_world import chat, chat_completion
from tests.support.genai_gateway.spending import DAY, spent
from tondo.app.installation.compose import open_platform
from tondo.app.installation.gateway_home import LlmHome
from tondo.app.installation.home import Home
from tondo.app.serving.llm.service.keys import LlmKeyFile
from tondo.app.serving.llm.service.spending import list_accounts
from tondo.genai_gateway.records.audit import AuditFile
from tondo.genai_gateway.records.spending import SpendingStore


@pytest.fixture
def table(tmp_path: Path) -> SpendingStore:
    """Spending beside an audit log with three requests on two days."""
    log = AuditFile(tmp_path / "audit" / "1.jsonl")
    for each in (spent(3, "a", "m", 5), spent(4, "a", "m", 7, "ann"), spent(4, "b", "n", 20)):
        log.record(each)
    log.close()
    return SpendingStore(tmp_path / "spending.db", tmp_path / "audit")


def test_sums_by_anything(table: SpendingStore) -> None:
    """The highest first, days in their order, and only those that are asked for."""
    assert [(row["key"], row["nano_usd"]) for row in table.totals(["key"])] == [
        ("b", 20),
        ("a", 12),
    ]
    rows = table.totals(["day", "model"])
    assert [(row["day"], row["model"], row["nano_usd"]) for row in rows] == [
        (3, "m", 5),
        (4, "n", 20),
        (4, "m", 7),
    ]
    (row,) = table.totals(["user"], 4 * DAY + 3)[1:]
    assert row == {
        "user": "ann",
        "requests": 1,
        "input_tokens": 10,
        "output_tokens": 2,
        "nano_usd": 7,
    }


def test_each_record_counts_once(table: SpendingStore, tmp_path: Path) -> None:
    """However often and by how many it is read, and while a line is not complete."""
    path = tmp_path / "audit" / "1.jsonl"
    line = path.read_bytes().splitlines(keepends=True)[0]
    with path.open("ab") as file:
        file.write(line[:50])
    readers = [threading.Thread(target=table.totals, args=(["key"],)) for _ in range(8)]
    for reader in readers:
        reader.start()
    for reader in readers:
        reader.join()
    assert sum(row["requests"] for row in table.totals(["project"])) == 3
    with path.open("ab") as file:
        file.write(line[50:] + b"damaged\n" + line)
    assert sum(row["requests"] for row in table.totals(["project"])) == 5


def test_old_files_may_be_removed(table: SpendingStore, tmp_path: Path) -> None:
    """Their sums remain."""
    before = table.totals(["project"])
    (tmp_path / "audit" / "1.jsonl").unlink()
    assert table.totals(["project"]) == before


def test_the_command_lists_what_has_no_limit(
    tondo_home: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Accounts without a budget, and any other order that an operator asks for."""
    from tondo.app.cli import run

    home = LlmHome(Home(tondo_home).root / "llm")
    log = AuditFile(home.audit / "1.jsonl")
    from tondo.genai_gateway.clock import SystemClock

    today = SystemClock().now() // DAY
    log.record(spent(today, "a", "m", 3_900_000_000, "ann"))
    log.close()
    assert run(["llm", "spend"]) == 0
    shown = capsys.readouterr().out
    assert re.search(r"project shop +usd +3.9\d* +0.\d* +-", shown)
    assert re.search(r"key a +usd +3.9", shown)
    assert run(["llm", "spend", "-o", "json"]) == 0
    assert json.loads(capsys.readouterr().out) == []
    assert run(["llm", "spend", "--by", "user,model"]) == 0
    assert "ann" in capsys.readouterr().out
    assert run(["llm", "spend", "--by", "colour"]) == 1
    assert "Choose from day, project" in capsys.readouterr().err


def test_a_budget_is_listed_before_anything_is_charged(tondo_home: Path, tondo: Any) -> None:
    """Requests to a free model leave no trace in the ledger."""
    assert tondo("llm", "init").code == 0
    home = LlmHome(Home(tondo_home).root / "llm")
    LlmKeyFile(home.keys).create("a", project="shop", usd_per_month=5)
    platform, log = open_platform(), AuditFile(home.audit / "1.jsonl")
    for key in ("a", "b"):
        log.record(spent(platform.clock.now() // DAY, key, "m", 0))
    log.close()
    limits = {row["account"]: row["limit"] for row in list_accounts(platform)}
    assert limits == {"project shop": 100, "key a": 5, "key b": None}


def test_an_answer_tells_its_cost() -> None:
    """If the price is known; a stream has begun before anyone knows."""
    prices = {"prices": {"server": {"input_usd_per_million": 1, "output_usd_per_million": 2}}}
    (got,), _ = exchange(chat_completion("x"), "chat/completions", chat(), config=prices)
    assert got.headers["x-tondo-cost-usd"] == "0.000013000"
    (unknown,), _ = exchange(chat_completion("x"), "chat/completions", chat())
    assert "x-tondo-cost-usd" not in unknown.headers
    vectors = {"data": [{"index": n, "embedding": [1.0]} for n in (0, 1)]}
    answer = {**vectors, "usage": {"prompt_tokens": 4}}
    (got,), _ = exchange(answer, "embeddings", asking("embeddings"), config=prices)
    assert got.headers["x-tondo-cost-usd"] == "0.000004000"
