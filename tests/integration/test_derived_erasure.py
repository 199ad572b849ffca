"""Erasure reaches derived tables that rename or drop the key."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from threading import Event
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest

from tests.conftest import Tondo
from tests.support.app import direct_erasure
from tests.support.app.control_bench import Hand
from tests.support.app.derived_shop import (
    DEFINITIONS,
    KEY,
    LATER,
    START,
    DerivedShop,
    order_lines,
    revenue,
    write_project,
)
from tests.support.app.lineage_shop import LineageShop
from tests.support.findings.acknowledging import acknowledge
from tondo.app.catalog.row_origins import RowLineage, origin_summary_entry, record_origin
from tondo.app.client.local import local_store
from tondo.app.data.derived.service.table_run import TableRun, derive_table
from tondo.app.data.features.service import lake as lake_service
from tondo.app.errors import Conflict
from tondo.app.installation.compose import open_platform
from tondo.features.durations import DAY, SECOND
from tondo.features.offline.lake import TableSpec

pytestmark = pytest.mark.thorough


def erase(tondo: Tondo, key: str = KEY, *options: str) -> Any:
    """Returns the proof."""
    run = tondo(
        "features",
        "erase",
        "customer",
        "--key",
        f"customer_id={key}",
        "--yes",
        "-o",
        "json",
        *options,
    )
    assert run.out, run.err
    return run.data


def files_with_key(folder: Path) -> list[Path]:
    """Reads every Parquet file, whether or not a snapshot refers to it."""
    return [
        p for p in folder.rglob("*.parquet") if KEY in str(pq.ParquetFile(p).read().to_pylist())
    ]


def erase_with_progress(shop: DerivedShop, on_step: Any) -> Any:
    """Erases the key, calling ``on_step`` with the name of each step."""
    library = shop.platform.library()
    subject = direct_erasure.parse_subject(library, "customer", {"customer_id": KEY})
    return direct_erasure.erase(shop.platform, library, subject, lambda step, *_: on_step(step))


@pytest.fixture
def shop(tmp_path: Path) -> DerivedShop:
    """The shop with its tables derived and online."""
    shop = DerivedShop(tmp_path)
    shop.derive_unchecked()
    shop.store.materialize("selling")
    return shop


def test_tables_views_copies_and_backups_lose_the_entity(
    shop: DerivedShop, tondo: Tondo, tmp_path: Path
) -> None:
    """Erasing an unknown key keeps all snapshots, and runs stay incremental after a restore."""
    lake = shop.platform.lake()
    shop.load(range(6, 7))
    shop.derive_unchecked()
    spine = [
        row | {"event_time": LATER}
        for row in lake.scan("lake.sales", columns=["order_id", "store_id"]).to_pylist()
    ]
    data = Path(shop.store.create_training_set(spine, "checkout")["data"])
    record_origin(data.parent, RowLineage("lake.sales", {"order_id": "order_id"}))
    scored = lake.scan("lake.baskets", columns=["buyer", "total"])
    lake.create(TableSpec("lake.scores", scored.schema))
    lake.append("lake.scores", scored, summary=origin_summary_entry(RowLineage("lake.baskets")))
    assert erase(tondo, "nobody")["nothingToDo"]
    assert len(lake.history("lake.sales").snapshots) == 2
    assert tondo("backup", tmp_path / "backups").code == 0
    staged = next(shop.platform.home.lake.glob("*/sales")) / "derive-runs" / "killed"
    staged.mkdir(parents=True)
    pq.write_table(scored, staged / "part.parquet")
    assert erase(tondo, KEY, "--dry-run")["derivedTables"] == ["lake.baskets", "lake.sales"]

    proof = erase(tondo)
    assert (proof["left"], proof["rebuiltViews"]) == ([], ["selling"])
    assert files_with_key(tmp_path) == []
    assert shop.online() == revenue(shop.lines, without=KEY)
    assert pq.read_metadata(data).num_rows == lake.describe("lake.scores").rows == 21
    assert shop.derive_unchecked()["mode"] == "unchanged"
    assert erase(tondo)["nothingToDo"]

    restored = tondo("restore", tmp_path / "backups")
    assert restored.code == 0, restored.err
    assert shop.online() == revenue(shop.lines, without=KEY)
    shop.load(range(7, 8))
    assert shop.derive_unchecked()["mode"] == "incremental"


def test_a_failed_recomputation_keeps_the_erasure_incomplete(
    shop: DerivedShop, tondo: Tondo
) -> None:
    """Also when it is repeated, and the inputs no longer show that the table is affected."""
    shop.apply(("total, ts", "store_id::DOUBLE AS total, ts"))
    for _ in range(2):
        assert "derived table lake.sales may still have" in str(erase(tondo)["left"])
    shop.apply()
    assert erase(tondo)["left"] == []
    assert shop.online() == revenue(shop.lines, without=KEY)


def test_an_interrupted_erasure_is_finished_by_the_next(shop: DerivedShop, tondo: Tondo) -> None:
    """It stops when the inputs are already clean."""

    def interrupt(step: str) -> None:
        if step.startswith("recomputing"):
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        erase_with_progress(shop, interrupt)
    assert erase(tondo)["left"] == []
    assert shop.online() == revenue(shop.lines, without=KEY)


def test_a_first_run_in_flight_leaves_no_rows(tmp_path: Path) -> None:
    """It has read the entity's rows, and its table does not exist when the erasure starts."""
    shop, has_computed, may_commit = DerivedShop(tmp_path), Event(), Event()

    def pause(step: str, done: int, total: int) -> None:
        if step.startswith("committing"):
            has_computed.set()
            assert may_commit.wait(300)

    with ThreadPoolExecutor() as pool:
        run = pool.submit(derive_table, shop.platform, TableRun("baskets"), pause)
        assert has_computed.wait(300)
        proof = erase_with_progress(shop, lambda step: step == "statistics" and may_commit.set())
    assert (run.result()["rows"], proof["left"]) == (24, [])
    assert shop.platform.lake().describe("lake.baskets").rows == 18


@pytest.mark.parametrize("stage", ["computing", "leak check", "committing"])
def test_a_run_whose_input_is_erased_says_so(tmp_path: Path, stage: str) -> None:
    shop = DerivedShop(tmp_path)

    def erase_input(step: str, done: int, total: int) -> None:
        if step.startswith(stage):
            shop.platform.lake().erase(
                "lake.lines", ["customer_id"], lambda rows: pc.equal(rows["customer_id"], KEY)
            )

    with pytest.raises(Conflict, match=r"rows were erased from lake\.lines while"):
        derive_table(shop.platform, TableRun("baskets"), erase_input)


def test_an_external_input_cannot_bring_rows_back(tondo: Tondo, tmp_path: Path) -> None:
    """The tables are recomputed at once, and erasing another key does not reveal the rows."""
    shop, file = DerivedShop(tmp_path), tmp_path / "lines.parquet"
    pq.write_table(pa.Table.from_pylist(shop.lines), file)
    shop.apply(('table="lake.lines"', f'at=f.Parquet("{file}")'))
    shop.derive_unchecked()
    (left,) = erase(tondo)["left"]
    assert left.startswith(f"{file} has")
    assert shop.platform.lake().describe("lake.sales").rows == 18
    erase(tondo, "nobody")
    assert shop.store.derive("baskets", full=True, skip_check=True)["rows"] == 18
    pq.write_table(pa.Table.from_pylist([r for r in shop.lines if r["customer_id"] != KEY]), file)
    assert erase(tondo)["left"] == []
    assert files_with_key(tmp_path) == []
    assert shop.derive_unchecked()["rows"] == 18


def test_the_tables_of_deleted_sources_are_emptied(tondo: Tondo, tmp_path: Path) -> None:
    """They can be derived again."""
    shop = DerivedShop(tmp_path)
    shop.derive_unchecked()
    shop.apply((DEFINITIONS[DEFINITIONS.index("baskets =") :], ""))
    assert erase(tondo)["left"] == []
    assert files_with_key(tmp_path) == []
    shop.apply()
    assert shop.derive_unchecked()["rows"] == 18


def test_days_with_expired_inputs_are_kept_and_reported(tondo: Tondo, tmp_path: Path) -> None:
    """The hint to name the key column works."""
    keep = '"lake.lines",', '"lake.lines", keep=f.days(100),'
    shop = DerivedShop(tmp_path, keep)
    shop.store.derive("baskets")
    then = replace(shop.platform, clock=Hand(int(START.timestamp()) * SECOND + 103 * DAY))
    lake_service.maintain(then, then.library(), None, False, lambda *_: None)
    assert "whose inputs have expired" in str(erase(tondo)["left"])
    view = 'v = f.FeatureView("v", entity=customer, source=baskets, key={"customer_id": "buyer"}, '
    shop.apply(keep, ("buying =", view + 'features={"n": f.count()})\nbuying ='))
    proof = erase(tondo)
    assert proof["left"] == []
    assert "cannot be recomputed" in str(proof["remains"])
    assert shop.platform.lake().describe("lake.baskets").rows == 18


def test_a_key_that_comes_back_from_an_unknown_column_is_reported(
    tondo: Tondo, tmp_path: Path
) -> None:
    """The key is too short for the search of the home to notice."""
    store = local_store(open_platform())
    edits = [('"customer_id": str', '"who": str'), ("customer_id AS buyer", "who AS customer_id")]
    store.apply(write_project(tmp_path / "shop", *edits, ("source=lines", "source=baskets")))
    store.ingest(
        "lines", pa.Table.from_pylist(order_lines(range(2))).rename_columns({"customer_id": "who"})
    )
    store.derive("baskets", skip_check=True)
    assert "not known as the entity's" in str(erase(tondo, "ada")["left"])
    with pytest.raises(Conflict, match="bring back"):
        store.derive("baskets", full=True)
    named_key = "source=lines", 'source=lines, key={"customer_id": "who"}'
    store.apply(write_project(tmp_path / "shop", *edits, named_key))
    assert erase(tondo, "ada")["left"] == []
    assert store.derive("baskets", full=True, skip_check=True)["rows"] == 6


def test_a_frozen_view_of_a_champion_is_a_leftover(tmp_path, tondo, monkeypatch, reported):
    """It cannot be rebuilt, so every erasure is incomplete until its model is retired."""
    monkeypatch.setenv("TONDO_HOME", str(tmp_path / "home"))
    shop = LineageShop(tmp_path)
    shop.train()
    shop.store.materialize("v")
    acknowledge(shop.project, "p", "frozen-features:p.m")
    shop.edit((', "amount": int', ""), ("amount * 1", "second(ts)"))
    shop.derive()
    command = "features", "erase", "customer", "--key", "cid=customer-0", "--yes", "-o", "json"
    for _ in range(2):
        assert "still counts" in str(tondo(*command).data["left"])
    shop.train()
    assert tondo(*command).data["left"] == []
