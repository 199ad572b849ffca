"""A model on an external table with a stream is trained, checked and replayed."""

import pyarrow as pa
import pyarrow.compute as pc
import pytest

from tests.support.app.direct_erasure import erase
from tests.support.app.replay_shop import FAMILY, ReplayShop, orders
from tests.support.features.changing_tables import ChangingDelta
from tests.support.findings.texts import finding_texts
from tondo import features as f
from tondo.app.errors import BadInput, TondoError
from tondo.app.monitoring.quality.service.served_check import get_prediction_record
from tondo.features.definitions.subject import Subject
from tondo.features.durations import DAY
from tondo.features.offline.events import open_event_table
from tondo.features.offline.lake import Condition
from tondo.features.system.progress import ignore_progress

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(900)]
REWRITE = ("f.count().over", "f.count(amount).over")


class HybridShop(ReplayShop):
    """Streams each day's orders, and loads them into a Delta table with corrections."""

    def __init__(self, folder):
        self.table = ChangingDelta(folder / "delta", orders(0, 1).schema)
        super().__init__(
            folder,
            ('table="lake.orders"', f'at=f.Delta("{self.table.at}"), stream="orders"'),
            ('Spine("lake.orders"', "Spine(orders"),
            ("from tondo.training", "from definitions import orders\nfrom tondo.training"),
        )

    def load(self, table):
        if self.served:
            self.store.ingest("orders", table, stream=True)
        self.table.append(table.set_column(2, "amount", pc.add(table["amount"], 1)).slice(1))
        self.clock.advance(1)


def reasons(report):
    return {each["reason"]: each["rows"] for each in report["reproduction"]["reasons"]}


def test_checks_and_replays_follow_the_boundary_until_a_snapshot_expires(tmp_path):
    shop = HybridShop(tmp_path)
    for materialize in (True, False, True, True):
        shop.run_day(materialize=materialize, rows_per_request=5)
    shop.table.delete("country", "it")
    shop.run_day(rows_per_request=5)
    check = shop.store.check("risk")
    assert (check["values"], check["mismatches"]) == (600, 0)
    report = shop.replay(project=shop.changed(REWRITE))
    comparison = report["comparison"]
    assert (reasons(report), comparison["rows"], comparison["changed"]) == ({}, 200, 0)
    record = get_prediction_record(shop.platform, "order-80/1", has_recomputed=True)
    assert [each["same"] for each in record["features"]] == [True] * 3

    shop.table.expire()
    check = shop.store.check("risk")
    assert (check["left_out"], check["mismatches"]) == (320, 0)
    assert "their snapshot has expired: version 1 of Delta table" in " ".join(finding_texts(check))
    assert reasons(shop.replay()).keys() == {"snapshot_expired"}

    # Streamed events that vanish are still reported as skew.
    shop.platform.lake().replace("lake.orders", [Condition("country", "==", "de")], [])
    assert shop.store.check("risk")["mismatches"]
    assert "unexplained" in reasons(shop.replay())


def test_derived_tables_and_erasures_cover_both_sides(tmp_path):
    shop = HybridShop(tmp_path)
    shop.run_day(rows_per_request=40)
    select = 'f.Select("SELECT * FROM orders", inputs=[orders])'
    copy = f'copy = f.Source("copy", table="lake.copy", event_time="at", derived={select})\n'
    shop.store.apply(shop.changed(("risk = ", f"{copy}risk = ")))
    shop.store.derive("copy", skip_check=True)
    expected = pa.concat_tables([orders(0, 60).slice(1), orders(60, 61)])["customer_id"].to_pylist()
    lake, library = shop.platform.lake(), shop.platform.library()
    assert sorted(lake.scan("lake.copy")["customer_id"].to_pylist()) == sorted(expected)
    subject = Subject.from_keys(library.view("buying").entity, [[0]])
    erase(shop.platform, library, subject, ignore_progress)
    events = open_event_table(library.source("orders"), lake)
    for rows in (events.scan(events.latest(), ["customer_id"]), lake.scan("lake.copy")):
        assert sorted(rows["customer_id"].to_pylist()) == sorted(filter(None, expected))
    assert shop.store.check("risk")["mismatches"] == 0


def test_the_lake_table_is_never_taken_for_the_whole_source(tmp_path):
    shop = HybridShop(tmp_path)
    shop.run_day(rows_per_request=40)
    with pytest.raises(BadInput, match="cannot ingest files"):
        shop.store.ingest("orders", orders(0, 1))
    shop.clock.advance(10 * DAY)
    shop.table.append(orders(61, 71))
    assert shop.store.materialize("buying")["updatedKeys"]
    shop.store.maintain()
    assert shop.platform.lake().describe("lake.orders").rows == 40  # they came late, at midnight
    source, customer = shop.platform.library().source("orders"), f.Entity("all")
    view = f.FeatureView("draft", entity=customer, source=source, features={"n": f.count()})
    joined = shop.store.join(pa.table({"at": ["2025-01-01T00:00:00Z"]}), [view], time="at")
    assert joined["draft__n"].to_pylist() == [71 * 40 - 2]
    shop.store.apply(shop.changed(("Spine(orders", 'Spine("lake.orders"')))
    with pytest.raises(TondoError, match="only the recently streamed events"):
        shop.store.train(FAMILY, local=True)
