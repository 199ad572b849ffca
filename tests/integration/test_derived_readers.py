"""Readers learn that a derived table is outdated or unchecked, and see only their projects."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

import tondo.features as f
from tests.conftest import Tondo
from tests.support.app.derived_shop import DerivedShop, order_lines
from tests.support.findings.texts import finding_texts
from tondo.app.access.roles import Identity, Role
from tondo.app.api.console.pages import _visible_source
from tondo.app.catalog.changes import Put
from tondo.app.data.derived.service.deriving import derive_with_upstream
from tondo.app.data.discovery.operations import redact_consumers
from tondo.app.data.features.service.datasets import RowSelection, plan_scan
from tondo.app.data.features.service.derived_state import (
    derived_table_warnings,
    describe_state,
    stored_source,
)
from tondo.app.data.features.service.draft_sources import DraftSources
from tondo.app.data.streams.service.held_views import report_held_views
from tondo.app.errors import Conflict, TondoError
from tondo.app.installation.actor_names import stream_actor_name
from tondo.app.operations.change_permissions import ChangePermissions
from tondo.features.derived.check_state import state_after_run
from tondo.features.derived.leaks.report import LeakReport
from tondo.features.durations import DAY, MINUTE
from tondo.features.offline.tables.derived_state import CheckState
from tondo.serving.errors import Forbidden

pytestmark = pytest.mark.thorough
STREAM = 's = f.Source("s", table="lake.s", stream="s", event_time="t", schema={"t": "time"})'
SHOP, GARDEN = (Identity("ann", {name: Role.DEVELOPER}) for name in ("shop", "garden"))


def test_readers_warn_of_old_rows_and_refuse_those_of_old_code(tmp_path: Path, reported) -> None:
    """Naming the table instead of the source makes no difference."""
    shop = DerivedShop(tmp_path)
    shop.store.derive("sales")
    shop.load(range(6, 7))
    for table in ("lake.sales", shop.platform.library().source("sales")):
        reported.clear()
        plan_scan(shop.platform, table, RowSelection())
        assert "is behind its inputs" in "\n".join(map(str, reported))
    assert "is behind its inputs" in str(finding_texts(shop.store.stats("selling")))
    shop.apply(("sum(price)", "2 * sum(price)"))
    library = shop.platform.library()
    for table in ("lake.sales", library.source("sales")):
        with pytest.raises(Conflict, match="different definition"):
            plan_scan(shop.platform, table, RowSelection())
    with pytest.raises(TondoError, match="tondo features derive sales"):
        shop.store.stats("selling")
    plain = f.Source("plain", table="lake.sales", event_time="ts")
    with pytest.raises(Conflict, match="different definition"):
        DraftSources(shop.platform, SHOP, library).bind(
            replace(library.view("selling"), source=plain)
        )


@pytest.mark.parametrize(
    ("has_stream", "schedule", "minutes_on_time"),
    [
        (True, "source: sales, new_data: true, cool_down: 2h", 129),
        (True, "source: sales, new_data: true, cool_down: 2h, cron: '* * * * *'", 9),
        (True, "source: baskets, new_data: true", None),
        (False, "source: sales, new_data: true", None),
    ],
    ids=["cool-down", "earlier cron", "only its input is scheduled", "no stream"],
)
def test_a_table_of_streamed_events_is_behind_only_if_its_schedule_is(
    tmp_path: Path, has_stream: bool, schedule: str, minutes_on_time: int | None
) -> None:
    """The schedule of a table also covers the derived tables that it reads."""
    edits = [('table="lake.lines",', 'table="lake.lines", stream="lines",')] * has_stream
    shop = DerivedShop(tmp_path, *edits, Schedule_nightly=schedule)
    shop.derive_unchecked()
    shop.load(range(1, 2))  # late rows, which the tables lack from now on
    loaded_at = shop.platform.clock.now()

    def codes(minutes: int, name: str) -> set[str]:
        clock = SimpleNamespace(now=lambda: loaded_at + minutes * MINUTE)
        platform = replace(shop.platform, clock=clock)
        findings = derived_table_warnings(platform, [platform.library().source(name)], {})
        return {each.code for each in findings} - {"derived-leak-risk"}

    if minutes_on_time is None:
        assert codes(0, "sales") == {"derived-behind"}
        return
    for name in ("baskets", "sales"):
        assert codes(minutes_on_time, name) == {"derive-scheduled"}
        assert codes(minutes_on_time + 2, name) == {"derived-behind"}


def test_the_next_run_checks_the_rows_of_a_small_one(tmp_path: Path) -> None:
    """That takes neither a warning nor a full run."""
    shop = DerivedShop(tmp_path)
    shop.store.derive("sales")
    for day, status, days in ((10, "deferred", 1), (20, "passed", 2)):
        shop.store.ingest("lines", order_lines(range(day, day + 1))[:1])
        assert shop.store.derive("sales")["days"] == days
        state = describe_state(shop.platform, stored_source(shop.platform, "sales"))
        assert (state["leakCheck"], state["checked"]) == (status, status == "passed")
        assert "findings" not in shop.store.stats("selling")


def test_an_inconclusive_full_run_is_reported(tmp_path: Path, tondo: Tondo) -> None:
    """The hint ends the warning."""
    shop = DerivedShop(tmp_path)
    shop.store.ingest("lines", shop.lines[:1], replace="all")
    shop.store.derive("sales")
    assert "inconclusive" in tondo("features", "describe", "sales").out
    assert "derive sales --full" in tondo("features", "stats", "selling").err
    shop.load(range(6, 8))
    assert tondo("features", "derive", "baskets", "sales", "--full").code == 0
    assert "findings" not in shop.store.stats("selling")


def test_a_check_is_not_deferred_forever_or_after_a_failure() -> None:
    """A later pass counts only if it covers the unchecked days."""
    state, days = CheckState("passed"), ((0, DAY),)
    assert state_after_run(state, LeakReport("inconclusive"), days, 0) == state
    failed = state_after_run(state, LeakReport("inconclusive", has_failures=True), days, 1)
    assert failed.status == "inconclusive"
    assert state_after_run(failed, LeakReport("passed"), days, 1) == state
    for _ in range(6):
        state = state_after_run(state, LeakReport("inconclusive"), days, 1)
    assert state_after_run(state, LeakReport("passed"), days, 1) == CheckState("inconclusive")


@pytest.fixture
def shop(tmp_path: Path) -> DerivedShop:
    """The shop, whose sales and their view belong to the garden."""
    stream = "buying =", f"{STREAM}\nbuying ="
    shop = DerivedShop(tmp_path, stream, Schedule_d="source: sales, new_data: true")
    shop.derive_unchecked()
    with shop.platform.catalog_writer("a test") as catalog:
        for address in (("Source", "sales"), ("FeatureView", "selling"), ("Schedule", "d")):
            stored = catalog.get(*address)
            catalog.write([Put(replace(stored.resource, project="garden"), stored.version)])
    return shop


def test_other_projects_are_not_named(shop: DerivedShop) -> None:
    """In the console, descriptions, the remarks of a load, and a stream's alert."""
    assert _visible_source(shop.platform, SHOP, "sales") is None
    assert _visible_source(shop.platform, GARDEN, "sales")
    description: Any = {"derivedSources": ["baskets", "sales"], "deployments": []}
    redact_consumers(shop.platform, SHOP, description)
    assert (description["derivedSources"], description["usersElsewhere"]) == (["baskets"], 1)
    assert finding_texts(shop.load(range(6, 7)))[-1].endswith("derive baskets")
    causes = {"buying@1": "slow", "selling@2": "private"}
    worker = stream_actor_name("s", 0)
    health = report_held_views(shop.platform, {worker: {"failing": "", "held_views": causes}})
    assert health[worker] == {
        "failing": "view buying@1 is held back: slow; a view of another project is held back"
    }


def test_inputs_need_a_role_in_their_project(shop: DerivedShop) -> None:
    """Without it, they are read only if shared, and not derived, scheduled or used in a draft."""
    shop.load(range(6, 7))
    with pytest.raises(Forbidden, match="not shared"):
        derive_with_upstream(shop.platform, GARDEN, "sales", print, full=False, skip_check=True)
    with shop.platform.catalog_writer("a test") as catalog:
        stored = catalog.get("Project", "shop")
        sharing = replace(stored.resource, spec={**stored.resource.spec, "shared": ["baskets"]})
        catalog.write([Put(sharing, stored.version)])
    result = derive_with_upstream(
        shop.platform, GARDEN, "sales", print, full=False, skip_check=True
    )
    assert (result["upstream"], result["rows"]) == ([], 24)
    assert "input baskets is out of date" in str(finding_texts(result))
    with shop.platform.catalog() as catalog:
        resources = {each.resource.address: each.resource for each in catalog.list()}
    for address in ("Source/sales", "Schedule/d"):
        roles = ChangePermissions([*resources.values()]).needs(resources[address])
        assert (Role.DEVELOPER, "shop") in [*roles]
    library = shop.platform.library()
    secret = f.Source("secret", table="lake.secret", event_time="ts")
    source = replace(library.source("baskets"), derived=f.Select("FROM secret", inputs=[secret]))
    with pytest.raises(Forbidden, match="'secret'"):
        DraftSources(shop.platform, SHOP, library).bind(
            replace(library.view("selling"), source=source)
        )
