"""Derived tables in plans, commands, projects, schedules and lineage, without a platform."""

from __future__ import annotations

import os
import shlex
import subprocess
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pyarrow as pa
import pytest
from starlette.testclient import TestClient

from tests.conftest import Tondo
from tests.support.app.control_bench import Hand
from tests.support.app.derived_shop import (
    LATER,
    LEAK,
    DerivedShop,
    order_lines,
    revenue,
    write_project,
)
from tests.support.findings.texts import finding_texts
from tondo.app.api.application import build_app
from tondo.app.client.transport import as_documents
from tondo.app.data.derived.service.ray_job import derive_in_job, job_folders
from tondo.app.data.derived.service.table_run import TableRun
from tondo.app.data.features.service import lake as lake_service
from tondo.app.data.features.service.large_work import create_join
from tondo.app.data.streams.service.event_sources import require_stream
from tondo.app.errors import Conflict, NotFound, QuotaUsedUp, TondoError
from tondo.app.installation import entry_point
from tondo.app.installation.cluster import Cluster
from tondo.app.installation.jobs import ray_jobs
from tondo.app.installation.jobs.outcomes import JobOutcome
from tondo.app.installation.table_owners import predictions_table
from tondo.app.models.automation.service.backlogs import Backlogs
from tondo.app.models.automation.service.external_changes import ExternalChanges
from tondo.app.models.automation.service.refresh_schedules import DERIVED_TABLES, RefreshScheduler
from tondo.app.monitoring.alerts.service.automation_alerts import refresh_alerts
from tondo.app.projects.apply.service.loading.paths import load_path
from tondo.features.definitions.library import resolve
from tondo.features.derived.leaks.report import LeakFound
from tondo.features.durations import DAY, MINUTE

pytestmark = pytest.mark.thorough
SPINE = [{"store_id": name, "event_time": LATER} for name in ("s0", "s1")]


@pytest.mark.parametrize(
    ("edit", "message"),
    [
        (("GROUP BY ALL", "GROUP ALL"), "syntax error"),
        (("sum(price)", "sum(prize)"), "prize"),
        (("max(ts) AS ts", "max(ts) AS closed"), "'ts'"),
        (('col("total")', 'col("totl")'), "totl"),
        (
            (
                '"lake.sales",',
                '"lake.sales", schema={"store_id": str, "total": float, '
                '"ts": datetime, "tax": float},',
            ),
            "tax",
        ),
        (
            (
                "buying =",
                'again = f.Source("again", table="lake.sales", event_time="ts")\nbuying =',
            ),
            "shares lake.sales",
        ),
        (('"lake.sales"', '"lake.lines"'), "overwrite its input"),
    ],
)
def test_plan_reports_mistakes_before_there_is_data(
    tondo: Tondo, tmp_path: Path, edit: tuple[str, str], message: str
) -> None:
    """Schemas are inferred through the chain."""
    result = tondo("plan", write_project(tmp_path / "shop", edit))
    assert result.code != 0
    assert message in result.err


def test_a_chain_is_derived_in_order_and_readers_learn_when_it_is_behind(
    tondo: Tondo, tmp_path: Path
) -> None:
    """Maintenance neither makes it look behind nor costs it its incremental runs."""
    shop = DerivedShop(tmp_path)
    assert "tondo features derive sales" in tondo("features", "materialize", "selling").err
    result = tondo("features", "derive", "sales", "--json").data
    assert [(r["source"], r["rows"], r["check"]) for r in (*result["upstream"], result)] == [
        ("baskets", 24, "passed"),
        ("sales", 24, "passed"),
    ]
    assert "behind" not in str({**shop.store.materialize("selling")})
    assert shop.online() == revenue(shop.lines)
    assert "derive baskets sales" in str(finding_texts(shop.load(range(6, 7))))
    assert "lake.sales is behind" in str(finding_texts(shop.store.materialize("selling")))
    training_set = shop.store.create_training_set(SPINE, "checkout")
    assert "lake.sales is behind" in str(finding_texts(training_set))
    assert training_set["derivedFrom"] == {
        "lake.baskets": ["lake.lines"],
        "lake.sales": ["lake.baskets"],
    }
    later = replace(shop.platform, clock=Hand(shop.platform.clock.now() + 900 * DAY))
    lake_service.maintain(later, later.library(), None, False, lambda *_: None)
    run = tondo("features", "derive", "sales", "baskets")
    assert run.out.count("28 rows: recomputed") == 2, run
    assert "tondo features materialize selling" in run.err
    assert all(text in run.err for text in ("computing sales, ", "committing sales, ", "elapsed"))
    lake_service.maintain(later, later.library(), None, False, lambda *_: None)
    assert "behind" not in str({**shop.store.materialize("selling")})
    assert shop.online() == revenue(shop.lines)
    assert shop.store.derive("sales")["mode"] == "unchanged"
    full = shop.store.derive("sales", full=True)
    assert (full["mode"], full["upstream"][0]["mode"]) == ("full", "unchanged")


def test_changed_code_never_reaches_the_readers_of_the_old_definition(
    tondo: Tondo, tmp_path: Path
) -> None:
    """Nor do the old rows reach the new definition, which may have other columns."""
    shop = DerivedShop(tmp_path)
    shop.derive_unchecked()
    old_plan = resolve(shop.platform.library(), "checkout")
    edits = (
        ("sum(price)", "2 * sum(price)"),
        ("total, ts", "total AS gross, ts"),
        ('"total"', '"gross"'),
    )
    assert "2 * sum(price)" in tondo("diff", write_project(shop.folder, *edits)).out
    changes = str(shop.apply(*edits)["changes"])
    for note in (
        "lake.baskets must be recomputed",
        "lake.sales must be recomputed",
        "served by service checkout",
    ):
        assert note in changes
    assert "tondo features derive sales" in tondo("features", "materialize", "selling").err
    shop.derive_unchecked()
    values = shop.store.join(SPINE, "checkout")["selling__revenue"].to_pylist()
    assert values == [2 * revenue(shop.lines)[name] for name in ("s0", "s1")]
    with pytest.raises(Conflict, match="different definition"):
        create_join(shop.platform)(old_plan, pa.Table.from_pylist(SPINE), tmp_path / "old.parquet")
    assert "Source/baskets" in tondo("delete", "Source/lines", "--yes").err
    assert "through Source/baskets" in tondo("undo", "Source/baskets", "--yes").out


def test_skipping_the_check_is_audited_and_stays_visible(tondo: Tondo, tmp_path: Path) -> None:
    """The example row goes to the caller only."""
    shop = DerivedShop(tmp_path, LEAK)
    run = tondo("features", "derive", "sales")
    assert run.code != 0
    assert "total=" in run.err
    assert "lake.sales" not in shop.platform.tables()
    assert "SKIPPED" in tondo("features", "derive", "sales", "--skip-check").out
    audit = shop.platform.home.changes.read_text()
    assert "skip_check=True" in audit
    assert "as an input of sales" in audit
    assert "total=" not in audit
    assert "without the leak check" in str(finding_texts(shop.store.materialize("selling")))
    assert not tondo("features", "describe", "sales", "-o", "json").data["state"]["checked"]
    assert "sees the future" in tondo("features", "derive", "sales").err


def test_only_derivation_writes_the_table_and_quotas_limit_it(tmp_path: Path) -> None:
    """The first table of the chain still fits."""
    limit = len(order_lines(range(6))) + 30
    shop = DerivedShop(tmp_path, Quota_q=f"given: shop, rows_per_day: {limit}")
    with pytest.raises(QuotaUsedUp):
        shop.store.derive("sales")
    assert shop.platform.tables() == ["lake.baskets", "lake.lines"]
    options: Any
    for options in ({}, {"replace": "all"}, {"stream": True}):
        with pytest.raises(TondoError, match="is derived"):
            shop.store.ingest("baskets", shop.lines, **options)
    with pytest.raises(NotFound, match="is derived"):
        require_stream(shop.platform.library().source("baskets"))
    with pytest.raises(Conflict, match="is derived"):
        predictions_table(shop.platform, "shop", "lake.baskets")
    with pytest.raises(TondoError, match="is a derived table"):
        shop.apply(("lake.baskets", "lake.b"), ("lake.lines", "lake.baskets"))
    with pytest.raises(TondoError, match="would overwrite the rows"):
        shop.apply(("lake.lines", "lake.l"), ("lake.baskets", "lake.lines"))
    shop.apply(Quota_q="given: shop, cpu_hours: 0.0000001")
    with pytest.raises(QuotaUsedUp, match="CPU"):
        shop.store.derive("sales")


def test_projects_with_the_same_names_derive_their_own_tables(tmp_path: Path) -> None:
    """An input needs the same permissions as any other source."""
    shop, garden = DerivedShop(tmp_path), write_project(tmp_path / "garden")
    shop.store.apply(garden)
    shop.store.ingest("garden/lines", order_lines(range(2)))
    result = shop.store.derive("garden/sales")
    assert (result["table"], result["rows"]) == ("lake.garden.sales", 8)
    assert {change["action"] for change in shop.store.plan(garden)["changes"]} == {"unchanged"}
    key = shop.platform.keys().create("g", role="owner", projects=["garden"])
    client = TestClient(build_app(shop.platform), headers={"Authorization": f"Bearer {key}"})
    write_project(garden, ('table="lake.lines"', f'at=f.Parquet("{tmp_path}/private")'))
    baskets = [each for each in load_path(garden, []).resources if each.name == "baskets"]
    response = client.post("/api/v1/plan", json={"resources": as_documents(baskets)})
    assert response.status_code == 403, response.text
    assert "lake.outside" in response.text


def test_lineage_goes_through_derived_tables(tondo: Tondo, tmp_path: Path) -> None:
    """The index follows columns that are inferred after it was built."""
    shop = DerivedShop(tmp_path)
    assert "selling:revenue" in tondo("features", "search", "baskets").out
    shop.derive_unchecked()
    column = tondo("features", "describe", "lines.price", "-o", "json").data
    assert (column["derivedSources"], column["services"]) == (["baskets", "sales"], ["checkout"])
    assert (
        "lines.price"
        in tondo("features", "describe", "selling:revenue", "-o", "json").data["madeOf"]
    )
    key = shop.platform.keys().create("v", role="viewer", projects=["shop"])
    client = TestClient(build_app(shop.platform), headers={"Authorization": f"Bearer {key}"})
    graph = client.get("/api/v1/lineage", params={"of": "feature/selling:revenue"}).json()
    depths = {node["name"]: node["depth"] for node in graph["things"]}
    assert [
        depths[n] for n in ("lines.price", "baskets.total", "sales.total", "selling:revenue")
    ] == [0, 1, 2, 3]
    client.post("/api/console/sign-in", data={"key": key}, headers={"Origin": "http://testserver"})
    assert "FROM baskets" in client.get("/api/console/features/selling").text


def test_new_data_derives_the_table_and_then_refreshes_the_view(
    tondo: Tondo, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A leak alerts without its row, and is tried again only after a change."""
    schedules = {
        "Schedule_d": "source: sales, new_data: true",
        "Schedule_m": "view: selling, new_data: true",
    }
    shop, outcomes = DerivedShop(tmp_path, **schedules), dict[str, JobOutcome | None]()
    clock, alerts = Hand(shop.platform.clock.now()), list[str]()
    monkeypatch.setattr(entry_point, "is_background", True)

    def tick() -> list[str]:
        started = list[str]()

        def start(name: str) -> bool:
            started.append(name)
            outcomes[name] = None
            return True

        jobs: Any = SimpleNamespace(start=start, outcome=outcomes.get)
        with shop.platform.catalog_writer("a test") as catalog:
            backlogs = Backlogs(shop.platform, catalog, ExternalChanges(shop.platform))
            for _ in range(2):  # the second round finds the jobs running
                clock.moment += 2 * MINUTE
                RefreshScheduler(catalog, clock, jobs, backlogs.for_source, DERIVED_TABLES)()
                RefreshScheduler(catalog, clock, jobs, backlogs.for_view)()
            alerts[:] = map(str, refresh_alerts(catalog, "derivation", clock.now()))
        for name in started:
            run = tondo("features", "derive" if name == "sales" else "materialize", name)
            outcomes[name] = JobOutcome(run.err if run.code else "")
        return started

    for day in (6, 7):
        shop.load(range(day, day + 1))
        assert [tick(), tick(), tick()] == [["sales"], ["selling"], []]
        assert shop.online() == revenue(shop.lines)
    shop.apply(LEAK, **schedules)
    assert [tick(), tick()] == [["sales"], []]
    for text in (alerts[0], tondo("why", "Schedule/d").out):
        assert "sees the future in column 'total'" in text
        assert "total=" not in text
    shop.apply(**schedules)
    assert [tick(), tick(), tick(), alerts] == [["sales"], ["selling"], [], []]
    with pytest.raises(TondoError, match="is not derived"):
        shop.apply(Schedule_d="source: lines, new_data: true")


def test_a_job_reports_through_files_and_logs_no_row(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A stand-in for Ray's job client runs the job's command as a plain process."""
    shop, runs = DerivedShop(tmp_path, LEAK), list[Any]()

    def submit_job(entrypoint: str, metadata: Any, runtime_env: Any, submission_id: str) -> None:
        assert metadata["project"] == "shop"
        environment = os.environ | runtime_env["env_vars"]
        command = shlex.split(entrypoint.removeprefix("nice -n 10"))  # it would starve under load
        runs.append(
            subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        )

    client = SimpleNamespace(
        submit_job=submit_job,
        get_job_status=lambda _: SimpleNamespace(
            value="FAILED" if runs[-1].returncode else "SUCCEEDED"
        ),
        get_job_logs=lambda _: runs[-1].stderr,
        list_jobs=list,
    )
    monkeypatch.setattr(ray_jobs, "create_job_client", lambda _: client)
    monkeypatch.setattr(entry_point, "is_background", True)
    cluster = Cluster("test", "", "", str(shop.platform.home.root), {})
    assert (
        derive_in_job(shop.platform, cluster, TableRun("baskets", skip_check=True), print)["rows"]
        == 24
    )
    with pytest.raises(LeakFound, match="total="):
        derive_in_job(shop.platform, cluster, TableRun("sales"), print)
    assert "leak check of sales: run 1, " in runs[-1].stderr
    assert "total=" not in runs[-1].stdout + runs[-1].stderr
    assert not any(job_folders(shop.platform.home).iterdir())
