"""The gateway's budgets and audit log on machines that share only servers."""

from __future__ import annotations

import asyncio
import random
import secrets
import shutil
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import orjson
import psycopg
import pytest

from tests.servers.postgres import PostgresServer
from tests.servers.redis import redis_server
from tests.servers.storage import StorageServer
from tests.support.app.gateway_traffic import CALL_USD, CHAT, SECRET_ENV, mock_provider
from tests.support.genai_gateway.gateway_world import ask
from tests.support.genai_gateway.ledger import Both, World
from tondo.app.cluster.backup.service.create import back_up
from tondo.app.cluster.backup.service.standby import StandbyReplicator, promote_to_primary
from tondo.app.errors import Unavailable
from tondo.app.governance.audit.operations import verify_audit
from tondo.app.installation import gateway_audit
from tondo.app.installation.compose import Platform
from tondo.app.installation.gateway_home import LlmHome
from tondo.app.installation.settings import load_settings
from tondo.app.serving.llm.service.assembly import create_gateway_app, write_default_config
from tondo.app.serving.llm.service.audit_spool import AuditSpool
from tondo.app.serving.llm.service.keys import LlmKeyFile
from tondo.app.serving.llm.service.ledger import open_server_ledger, read_balances
from tondo.app.serving.llm.service.postgres_ledger import PostgresLedger
from tondo.app.serving.llm.service.spending import summarize_costs
from tondo.genai_gateway.clock import SystemClock
from tondo.genai_gateway.money.allowance import Allowance
from tondo.genai_gateway.money.ledger import Ledger, Meter
from tondo.genai_gateway.money.sqlite import SqliteLedger
from tondo.genai_gateway.records.audit import AuditFile
from tondo.genai_gateway.records.record import ExchangeRecord

pytestmark = pytest.mark.thorough
Machines = Callable[[str], Platform]


@pytest.fixture
def servers(
    postgres: PostgresServer, storage: StorageServer, monkeypatch: pytest.MonkeyPatch
) -> dict[str, str]:
    """The settings of a cluster without Redis. Nothing here connects to Cassandra or Kafka."""
    for variable, value in storage.environment.items():
        monkeypatch.setenv(variable, value)
    name = f"gateway-{secrets.token_hex(4)}"
    return {
        "TONDO_STATE_URL": postgres.database(name),
        "TONDO_STORAGE_URL": f"{storage.bucket(name)}/tondo",
        "TONDO_ONLINE_STORE": "cassandra",
        "TONDO_STREAM_LOG": "kafka",
    }


@pytest.fixture(params=["postgres", "redis"])
def _either_ledger(request: Any, servers: dict[str, str], tmp_path: Path) -> Iterator[None]:
    if request.param == "postgres":
        yield
        return
    with redis_server(tmp_path) as redis:
        servers |= {"TONDO_STREAM_LOG": "redis", "TONDO_STREAM_REDIS_URL": redis.url}
        yield


@pytest.fixture
def machine(servers: dict[str, str], tmp_path: Path) -> Machines:
    """Opens the installation on the machine with a name."""

    def open_machine(name: str) -> Platform:
        platform = Platform(load_settings(environ=servers | {"TONDO_HOME": str(tmp_path / name)}))
        write_default_config(LlmHome.of(platform))
        return platform

    return open_machine


async def spend(ledger: Ledger, amount: int) -> None:
    """Charges an amount from a new replica."""
    replica = Allowance(ledger, name := secrets.token_hex(4), SystemClock())
    reservation = await replica.reserve(name, {Meter("key k", "usd", 10**12): amount})
    replica.settle(reservation, {"usd": amount})
    await replica.release_all()


def record(number: int) -> ExchangeRecord:
    """An answered request."""
    now = SystemClock().now()
    return ExchangeRecord(str(number), now, now, "chat", "p", "k", "", "answered", "", 1, model="m")


def logged_numbers(home: Path) -> list[int]:
    """The requests in a home's audit logs."""
    lines = (line for log in home.glob("llm/audit/*") for line in log.read_bytes().splitlines())
    return sorted(int(orjson.loads(line)["record"]["id"]) for line in lines)


def audit_problems(platform: Platform) -> set[str]:
    """What `tondo audit verify` says about the gateway's logs."""
    return {row["problem"] for row in verify_audit(platform) if row["log"].startswith("llm/")}


@pytest.mark.parametrize("seed", range(3))
def test_postgres_agrees_with_sqlite(machine: Machines, seed: int) -> None:
    async def run() -> None:
        state = machine("a").settings.state
        world = World(seed, ledger=lambda clock, _: Both(clock, PostgresLedger(state, clock)))
        for _ in range(80):
            await world.step()
        world.ledger.sqlite.close()
        await world.ledger.server.close()

    asyncio.run(run())


@pytest.mark.usefixtures("_either_ledger")
def test_replicas_without_a_head_spend_exactly_the_budget(machine: Machines) -> None:
    """Nothing but the servers connects them, as with the two clusters of an upgrade."""
    head = machine("head")
    # A block is a fiftieth of the budget, so no replica is left with a fraction of a call.
    key = LlmKeyFile(LlmHome.of(head).keys).create("k", usd_per_month=50 * CALL_USD)
    shared = {f"env:{name}": value for name, value in SECRET_ENV.items()}

    async def serve(name: str) -> list[int]:
        worker = machine(name)
        shutil.copytree(LlmHome.of(head).root, LlmHome.of(worker).root, dirs_exist_ok=True)
        ledger, spool = open_server_ledger(worker.settings), AuditSpool(worker, name)
        app = create_gateway_app(worker, name, ledger, Mock(), audit_log=spool, secrets=shared)
        headers = {"authorization": f"Bearer {key}"}
        answers = [await ask(app, "/v1/chat/completions", CHAT, headers=headers) for _ in range(25)]
        await app.close()
        await ledger.close()
        return [answer.status for answer in answers]

    async def run() -> Counter[int]:
        return sum(map(Counter, await asyncio.gather(*map(serve, "abcd"))), Counter())

    with mock_provider() as provider:
        provider.configure(head.home.root)
        assert asyncio.run(run()) == {200: 50, 429: 50}
    assert len(provider.calls) == 50
    assert [(b.settled, b.held) for b in read_balances(head)] == [(50_000_000, 0)]
    assert [row["usd"] for row in summarize_costs(head, ["key"], 2)] == [0.05]


@pytest.mark.usefixtures("_either_ledger")
def test_spending_in_the_file_is_carried_over_once(machine: Machines) -> None:
    """Despite concurrent attempts, an old replica that still writes, and a stale copy."""
    head, stale_head = machine("head"), machine("stale")

    def spend_in_file(amount: int) -> None:
        with closing(SqliteLedger(SystemClock(), LlmHome.of(head).ledger)) as ledger:
            asyncio.run(spend(ledger, amount))

    async def spend_on_server(amount: int) -> None:
        await spend(ledger := open_server_ledger(head.settings), amount)
        await ledger.close()

    spend_in_file(5 * 10**9)
    shutil.copy(LlmHome.of(head).ledger, LlmHome.of(stale_head).ledger)
    with ThreadPoolExecutor() as threads:
        assert {b.settled for (b,) in threads.map(read_balances, [head, stale_head])} == {5 * 10**9}
    asyncio.run(spend_on_server(20))
    spend_in_file(3)
    for platform in (head, stale_head, head):
        assert [b.settled for b in read_balances(platform)] == [5 * 10**9 + 23]


def test_a_lost_machine_does_not_keep_the_ledger_locked(machine: Machines) -> None:
    head = machine("head")

    async def run() -> None:
        ledger, seen = PostgresLedger(head.settings.state), []
        with pytest.raises(Unavailable):  # it is silent in a transaction until another has run
            await ledger._run(lambda *_: seen.append(read_balances(head)))
        assert seen == [[]]
        await spend(ledger, 7)
        await ledger.close()

    asyncio.run(run())
    assert [b.settled for b in read_balances(head)] == [7]


@pytest.mark.parametrize("seed", range(2))
def test_sent_records_outlive_workers_and_heads(
    machine: Machines, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, seed: int
) -> None:
    monkeypatch.setattr(gateway_audit, "MIN_RETENTION", 0)
    chance, head, worker = random.Random(seed), machine("head"), machine("worker")
    spools = [AuditSpool(worker, name, max_bytes=4_000) for name in "ab"]
    for number in range(80):
        spool = chance.choice(spools)
        spool.record(record(number))
        spool.flush_due_records(0)
        event = chance.choices(["none", "send", "report", "save", "lose"], [8, 8, 2, 1, 1])[0]
        if event == "send":
            spool.send()
        elif event == "report":
            summarize_costs(head, ["key"], 2)
        elif event == "save":
            StandbyReplicator(head).update()
        elif event == "lose":
            head = machine(f"head-{number}")
            promote_to_primary(head.home, head.settings)
    for spool in spools:
        spool.flush_due_records(None)
    assert len([*worker.home.run.rglob("*.jsonl")]) == len(spools)
    backup = back_up(head, tmp_path / "backups", None, lambda *_: None)
    assert logged_numbers(Path(backup.place) / "home") == [*range(80)]
    assert [row["requests"] for row in summarize_costs(head, ["key"], 2)] == [80]
    assert audit_problems(head) == {""}
    StandbyReplicator(head).update()
    assert gateway_audit.collect_gateway_audit(head) == {}


def test_a_killed_replicas_records_are_sent_after_an_outage(
    machine: Machines, postgres: PostgresServer
) -> None:
    head, worker = machine("head"), machine("worker")
    path = worker.home.run / "gateway-audit" / "1-killed-1.jsonl"
    with (
        closing(AuditFile(path)) as log,
        closing(gateway_audit.open_audit_chunks(worker.settings)) as db,
    ):
        log.record(record(0))
        gateway_audit.send_chunk(db, path.name, 0, path.read_bytes(), 0)
        log.record(record(1))
    path.write_bytes(path.read_bytes() + b'{"hash":"cut off')
    spool, database = AuditSpool(worker, "next"), head.settings.state.url.rpartition("/")[2]
    with psycopg.connect(postgres.url, autocommit=True) as admin:
        admin.execute(f'ALTER DATABASE "{database}" ALLOW_CONNECTIONS false')
        spool.record(record(2))
        with pytest.raises(Unavailable):
            spool.send()
        admin.execute(f'ALTER DATABASE "{database}" ALLOW_CONNECTIONS true')
    spool.flush_due_records(None)
    assert audit_problems(head) == {""}
    assert logged_numbers(head.home.root) == [0, 1, 2]
    assert not path.exists()


def test_a_gap_fails_verification_and_later_records_still_count(
    machine: Machines, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(gateway_audit, "MIN_RETENTION", 0)
    spool = AuditSpool(machine("worker"), "a")
    spool.record(record(0))
    spool.send()
    StandbyReplicator(machine("head")).update()
    spool.record(replace(record(1), key="later"))
    spool.flush_due_records(None)
    without_copy = machine("other")
    assert audit_problems(without_copy) == {"the audit log was changed at line 1"}
    assert [row["key"] for row in summarize_costs(without_copy, ["key"], 2)] == ["later"]
