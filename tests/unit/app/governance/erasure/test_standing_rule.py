"""An erased entity's rows stay out, however they come back."""

import json
import random
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import tondo as tondo_api
import tondo.features as f
from tests.support.app.erasure_world import held
from tests.support.app.released_home import unpacked
from tests.support.features.memory_topic import MemoryReader, Topic
from tondo.app.data.streams.service import feeds
from tondo.app.data.streams.service.event_intake import EventIntake
from tondo.app.data.streams.service.processors import open_local_processors
from tondo.app.governance.erasure.service.proof import read_proofs
from tondo.app.installation.standing_erasures import follow_definitions
from tondo.features.offline.external.opening import last_erasure
from tondo.features.stream.topics.decoding import KafkaMessage

ANN, BOB = "ann-0123456789", "bob-0123456789"
OLD = datetime(2024, 1, 1, tzinfo=UTC)
HEADER = """from tondo.features import *
customer = Entity("customer", key="cid")
def counted(name, column="cid", entity=customer, **options):
    options.setdefault("schema", {column: str, "ts": "time"})
    options.setdefault("table", "" if "at" in options else f"lake.{name}")
    source = Source(name, event_time="ts", **options)
    key = {entity.keys[0]: column}
    return FeatureView(name, entity=entity, source=source, key=key, features={"n": count()})
"""
ORDERS = 'orders = counted("orders")\n'
PEOPLE = """people = Source("people", table="lake.people", schema={"cid": str, "city": str})
home = FeatureView("home", entity=customer, source=people, features={"city": last(col("city"))})
"""


class Shop:
    def __init__(self, folder, command):
        self.folder, self.command, self.project = folder, command, folder / "p"
        self.project.mkdir()
        (self.project / "project.yaml").write_text(
            "{apiVersion: tondo/v1, kind: Project, metadata: {name: p}}"
        )

    @property
    def store(self):
        return tondo_api.open(self.folder / "home")

    @property
    def platform(self):
        return self.store._transport.platform

    def apply(self, text, entity="customer"):
        (self.project / "definitions.py").write_text(HEADER.replace("customer", entity) + text)
        self.store.apply(self.project)

    def erase(self, entity="customer"):
        return self.command("features", "erase", entity, "--key", f"cid={ANN}", "--yes")

    def values(self, feature, key="cid"):
        later = datetime.now(UTC) + timedelta(days=2)
        spine = [{key: each, "event_time": later} for each in (ANN, BOB)]
        return self.store.join(spine, feature).columns[-1].to_pylist()

    def export(self, name, rows):
        pq.write_table(pa.Table.from_pylist(rows), path := self.folder / f"{name}.parquet")
        return str(path)

    def land(self, name):
        for processor, end in open_local_processors(self.platform, self.source(name)):
            processor.catch_up(end, 0)
            processor.land()

    def source(self, name):
        return self.platform.library().source(name)


@pytest.fixture
def shop(tmp_path, tondo, monkeypatch):
    monkeypatch.setenv("TONDO_HOME", str(tmp_path / "home"))
    return Shop(tmp_path, tondo)


@pytest.fixture
def erased(shop):
    shop.apply(ORDERS)
    shop.store.ingest("orders", old_rows())
    assert shop.erase().code == 0
    return shop


ANYWAY = {"again": True, "allow_duplicates": True}
"""The rows of the other entities are stored already."""


def old_rows(column="cid"):
    return [{column: key, "ts": OLD + timedelta(days=day)} for key in (ANN, BOB) for day in (0, 1)]


def unread_source(name, column):
    schema = f'{{"{column}": str, "ts": "time"}}'
    return f'{name} = Source("{name}", table="lake.{name}", event_time="ts", schema={schema})'


def by_load(shop, rows):
    shop.apply(ORDERS + 'new = counted("new", "buyer")')
    shop.store.ingest("new", rows)


def by_replacement(shop, rows):
    shop.apply(ORDERS + 'new = counted("new", "buyer")')
    shop.store.ingest("new", rows, replace="all")


def by_streamed_file(shop, rows):
    shop.apply(ORDERS + 'new = counted("new", "buyer", stream="new", partitions=2)')
    path = shop.export("rows", rows)
    assert shop.command("features", "ingest", "new", path, "--stream").code == 0


def by_request(shop, rows):
    shop.apply(ORDERS + 'new = counted("new", "buyer", stream="new")')
    intake = EventIntake(shop.platform)
    intake.push("new", json.dumps(rows, default=datetime.isoformat).encode(), False)
    intake.let_go(), intake.let_go()
    shop.land("new")


def by_topic(shop, rows, is_history=False):
    shop.apply(ORDERS + 'new = counted("new", "buyer", stream="kafka://b/orders")')
    consume(shop, "new", rows, is_history)


def consume(shop, source, rows, is_history=False):
    topic, now = Topic(1, is_appended=is_history), shop.platform.clock.now()
    topic.produce("garbage", len(rows))
    values = [json.dumps(row, default=datetime.isoformat).encode() for row in rows]
    topic.message = lambda _, at: KafkaMessage(0, at, now, is_history, b"", values[at])
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(feeds, "kafka_topic", lambda *_: MemoryReader(topic))
        with closing(feeds.open_feed(str(shop.folder / "home"), 0, shop.source(source))) as feed:
            for _ in rows:
                feed.step()
    shop.land(source)


def by_topic_history(shop, rows):
    by_topic(shop, rows, is_history=True)


def by_external_table(shop, rows):
    shop.apply(ORDERS + f'new = counted("new", "buyer", at=Parquet({shop.export("rows", rows)!r}))')


def by_derived_table(shop, rows):
    """The input's column is not known as a key, so only the result can be filtered."""
    shop.apply(
        f"""{ORDERS}raw = Source("raw", at=Parquet({shop.export("rows", rows)!r}), event_time="ts",
    schema={{"buyer": str, "ts": "time"}})
new = counted("new", derived=Select("SELECT buyer AS cid, ts FROM raw", inputs=[raw]))"""
    )
    shop.store.derive("new")


@pytest.mark.parametrize(
    "enter",
    [
        by_load,
        *(
            pytest.param(each, marks=pytest.mark.thorough)
            for each in (
                *(by_replacement, by_streamed_file, by_request, by_topic, by_topic_history),
                *(by_external_table, by_derived_table),
            )
        ),
    ],
)
def test_a_new_source_takes_only_the_events_after_the_erasure(erased, enter):
    generator, erased_at = random.Random(enter.__name__), datetime.now(UTC)
    rows = [
        {"buyer": generator.choice([ANN, BOB]), "ts": generator.choice([OLD, erased_at]) + n}
        for n in (timedelta(microseconds=number) for number in range(1, 40))
    ]
    enter(erased, rows)
    kept = [row["buyer"] for row in rows if row["buyer"] == BOB or row["ts"] > erased_at]
    assert len(rows) > len(kept) > kept.count(BOB)
    assert erased.values("new:n") == [kept.count(ANN), kept.count(BOB)]


def keyless(entity="article", **options):
    """Defines a view by article of a source that does not declare the customer."""
    arguments = "".join(f", {name}={value}" for name, value in options.items())
    return f'sales = counted("sales", "sku", Entity("{entity}", key="sku"){arguments})\n'


def sales(seed, column="cid"):
    """Returns rows whose articles are named like the customers, and their counts without Ann's."""
    generator = random.Random(seed)
    rows = [
        {column: generator.choice([ANN, BOB, None]), "sku": generator.choice([ANN, BOB]), "ts": ts}
        for ts in (OLD + timedelta(hours=n) for n in range(40))
    ]
    kept = [row["sku"] for row in rows if row[column] != ANN]
    assert len(kept) < len(rows)
    return rows, [kept.count(ANN), kept.count(BOB)]


def keyless_load(shop, rows):
    shop.apply(ORDERS + keyless())
    shop.store.ingest("sales", shop.export("rows", rows))


def keyless_csv(shop, rows):
    shop.apply(ORDERS + keyless())
    lines = [f"{row['cid'] or ''},{row['sku']},{row['ts'].isoformat()}\n" for row in rows]
    (path := shop.folder / "rows.csv").write_text("".join(["CID,sku,ts\n", *lines]))
    shop.store.ingest("sales", str(path), replace="all")


def keyless_json(shop, rows):
    shop.apply(ORDERS + keyless())
    lines = (json.dumps(row | {"cid": row["cid"] or 7}, default=datetime.isoformat) for row in rows)
    (path := shop.folder / "rows.jsonl").write_text("\n".join(lines))
    shop.store.ingest("sales", str(path))


def keyless_streamed_file(shop, rows):
    shop.apply(ORDERS + keyless(stream='"sales"', partitions=2))
    ran = shop.command("features", "ingest", "sales", shop.export("rows", rows), "--stream")
    assert ran.code == 0, ran.err


def keyless_topic(shop, rows):
    shop.apply(ORDERS + keyless(stream='"kafka://b/sales"'))
    consume(shop, "sales", rows)


def keyless_parquet(shop, rows):
    shop.apply(ORDERS + keyless(at=f"Parquet({shop.export('rows', rows)!r})"))


def keyless_delta(shop, rows):
    pytest.importorskip("deltalake").write_deltalake(shop.folder / "d", pa.Table.from_pylist(rows))
    shop.apply(ORDERS + keyless(at=f"Delta({str(shop.folder / 'd')!r})"))


@pytest.mark.sampled
@pytest.mark.parametrize(
    "enter",
    [
        *(keyless_load, keyless_csv, keyless_json, keyless_streamed_file, keyless_topic),
        *(keyless_parquet, keyless_delta),
    ],
)
def test_erased_rows_stay_out_of_a_source_that_does_not_declare_their_key(erased, enter):
    rows, counts = sales(enter.__name__)
    enter(erased, rows)
    assert erased.values("sales:n", "sku") == counts


@pytest.mark.thorough
def test_an_erasure_rebuilds_and_reports_only_external_tables_that_have_the_key(shop):
    (rows, counts), (other_rows, _) = sales(1), sales(2, "note")
    other = f"Parquet({shop.export('other', other_rows)!r})"
    shop.apply(
        ORDERS
        + keyless(at=f"Parquet({shop.export('rows', rows)!r})")
        + keyless(at=other).replace("sales", "stock")
    )
    for view in ("sales", "stock"):
        shop.store.materialize(view)
    assert shop.erase().code == 1
    (proof,) = read_proofs(shop.platform.home.erasures)
    (leftover,) = (line for line in proof["left"] if "matching rows" in line)
    assert f"rows.parquet has {len(rows) - sum(counts)} matching rows" in leftover
    assert proof["rebuiltViews"] == ["sales"]
    assert shop.values("sales:n", "sku") == counts
    assert last_erasure(shop.source("stock"), shop.platform.lake()) == 0


@pytest.mark.thorough
def test_an_undeclared_column_of_another_project_is_not_the_entitys(erased):
    (project := erased.folder / "q").mkdir()
    (project / "project.yaml").write_text(
        "{apiVersion: tondo/v1, kind: Project, metadata: {name: q}}"
    )
    header = HEADER.replace('customer = Entity("customer", key="cid")', "customer = None")
    (project / "definitions.py").write_text(header + keyless())
    erased.store.apply(project)
    rows, _ = sales(3)
    assert erased.store.ingest("sales", erased.export("rows", rows))["rows"] == len(rows)


def test_an_old_export_leaves_no_trace_not_even_as_a_dead_letter(erased):
    rows = [*old_rows(), {"cid": ANN, "ts": None}, {"cid": BOB, "ts": None}]
    file = erased.export("all", rows)
    ran = erased.command("features", "ingest", "orders", file, "--allow-duplicates")
    assert "left out 3 rows of erased entities" in ran.out
    assert erased.platform.lake().describe("lake.orders_dead_letters").rows == 1
    assert held(erased.folder / "home", ANN) == []


@pytest.mark.thorough
def test_an_erased_row_that_is_dated_in_the_future_stays_out(shop):
    soon = datetime.now(UTC) + timedelta(hours=5)
    shop.apply(ORDERS)
    shop.store.ingest("orders", [{"cid": ANN, "ts": soon}])
    shop.erase()
    shop.store.ingest("orders", [{"cid": ANN, "ts": soon + timedelta(hours=n)} for n in (0, 1)])
    assert shop.values("orders:n") == [1, 0]


@pytest.mark.thorough
def test_rows_without_times_stay_out_until_the_key_is_readmitted(shop):
    people = [{"cid": key, "city": "Oslo"} for key in (ANN, BOB)]
    readmit = "features", "readmit", "customer", "--key", f"cid={ANN}"
    shop.apply(ORDERS + PEOPLE)
    assert "no erasure of customer has such a key" in shop.command(*readmit).err
    for _ in range(2):  # the second erasure ends the readmission
        shop.store.ingest("people", people, again=True)
        assert shop.erase().code == 0
        assert shop.store.ingest("people", people, again=True)["erased"] == 1
        assert shop.values("home:city") == [None, "Oslo"]
        assert shop.command(*readmit).code == 0
        shop.store.ingest("people", people, again=True)
        assert shop.values("home:city") == ["Oslo", "Oslo"]
    assert shop.store.ingest("orders", old_rows())["erased"] == 2


@pytest.mark.thorough
def test_the_rule_follows_a_renamed_entity_and_spares_other_entities(erased):
    erased.apply(ORDERS, entity="client")
    stock = 'stock = counted("stock", "sku", Entity("article", key="sku"))'
    erased.apply(f'{ORDERS}new = counted("new", "who")\n{stock}', entity="client")
    erased.store.ingest("new", old_rows("who"))
    erased.store.ingest("stock", old_rows("sku"))
    assert (erased.values("new:n"), erased.values("stock:n", "sku")) == ([0, 2], [2, 2])


@pytest.mark.thorough
def test_undo_does_not_lift_the_rule(erased):
    erased.apply(
        ORDERS.replace('"orders"', '"orders", schema={"cid": str, "ts": "time", "x": int}')
    )
    erased.store.undo("Source", "orders")
    assert erased.store.ingest("orders", old_rows(), **ANYWAY)["erased"] == 2


@pytest.mark.thorough
def test_a_change_that_loses_track_of_the_key_is_refused(erased):
    renamed = unread_source("orders", "buyer")
    with pytest.raises(f.TondoError, match="without column cid, source 'orders' would let erased"):
        erased.apply(renamed)
    erased.apply('orders = counted("orders", "buyer")')
    assert erased.store.ingest("orders", old_rows("buyer"), **ANYWAY)["erased"] == 2


@pytest.mark.thorough
def test_a_view_of_erased_rows_that_got_in_under_another_name_is_refused(erased):
    erased.apply(ORDERS + unread_source("raw", "who"))
    erased.store.ingest("raw", old_rows("who"))
    source = f.Source("raw", table="lake.raw", event_time="ts", schema={"who": str, "ts": "time"})
    for _ in range(2):
        with pytest.raises(f.TondoError, match=r"lake\.raw has rows from before an erasure"):
            erased.values(draft(source))
        with pytest.raises(f.TondoError, match=r"lake\.raw has rows from before an erasure"):
            erased.apply(ORDERS + 'raw = counted("raw", "who")')
    erased.apply(ORDERS + 'raw = counted("raw", "who", table="lake.clean")')
    erased.store.ingest("raw", old_rows("who"))
    assert erased.values("raw:n") == [0, 2]


@pytest.mark.thorough
def test_erasing_again_with_the_new_definitions_lifts_that_refusal(erased):
    erased.apply(ORDERS + unread_source("raw", "who"))
    erased.store.ingest("raw", old_rows("who"))
    with pytest.raises(f.TondoError, match="erase those keys again, with --project"):
        erased.apply(ORDERS + 'raw = counted("raw", "who")')
    erase = "features", "erase", "customer", "--key", f"cid={ANN}", "--yes"
    assert erased.command(*erase, "--project", erased.project).code == 0
    erased.store.apply(erased.project)
    assert erased.values("raw:n") == [0, 2]


def draft(source):
    entity, features = f.Entity("customer", key="cid"), {"n": f.count()}
    return f.FeatureView(
        "draft", entity=entity, source=source, key={"cid": "who"}, features=features
    )


@pytest.mark.thorough
def test_a_draft_does_not_read_erased_rows_from_a_file(erased):
    place = f.Parquet(erased.export("rows", old_rows("who")))
    assert erased.values(draft(f.Source("file", at=place, event_time="ts"))) == [0, 2]


@pytest.mark.thorough
def test_a_restore_applies_the_erasures_that_did_not_reach_its_backup(shop):
    shop.apply('orders = counted("orders", stream="orders")')
    path = shop.export("rows", old_rows())
    for arguments in (("ingest", "orders", path, "--stream"), ("materialize", "orders")):
        # A process that has the online store open cannot back it up.
        subprocess.run([sys.executable, "-m", "tondo.app", "features", *arguments], check=True)
    assert shop.command("backup", shop.folder / "backups").code == 0
    tape = (shop.folder / "backups").rename(shop.folder / "tape")
    shop.apply('orders = counted("orders", stream="orders")', entity="client")
    assert shop.erase(entity="client").code == 0
    proofs = shop.command("features", "erasures", "-o", "json").data

    ran = shop.command("restore", tape)
    assert (ran.code, "keys that it still had: 1" in ran.out) == (0, True), ran.err
    assert held(shop.folder / "home", ANN) == []
    assert shop.store.ingest("orders", old_rows(), **ANYWAY)["erased"] == 2
    assert shop.values("orders:n")[0] == 0
    assert proofs[0] in shop.command("features", "erasures", "-o", "json").data

    shutil.rmtree(shop.folder / "home")
    ran = shop.command("restore", tape)
    assert (ran.code, "cannot know of later erasures" in ran.err) == (1, True)
    assert f"`tondo restore {tape} --yes`" in ran.err
    assert not (shop.folder / "home" / "lake").exists()
    assert shop.command("restore", tape, "--yes").code == 0


@pytest.mark.thorough
def test_a_backup_that_an_erasure_cleaned_keeps_the_rows_out_on_a_new_machine(shop):
    shop.apply(ORDERS)
    assert shop.command("backup", shop.folder / "backups").code == 0
    assert shop.erase().code == 0
    shutil.rmtree(shop.folder / "home")
    assert shop.command("restore", shop.folder / "backups", "--yes").code == 0
    assert shop.store.ingest("orders", old_rows())["erased"] == 2


@pytest.mark.thorough
def test_without_the_secret_nothing_is_loaded_until_the_keys_are_given_up(erased):
    erased.platform.home.erasure_secrets.unlink()
    with pytest.raises(f.TondoError, match="lacks the secret"):
        erased.store.ingest("orders", old_rows(), again=True)
    assert "keys again: customer" in erased.command("features", "erasures", "--forget-lost").err
    assert erased.erase().code == 0
    assert erased.store.ingest("orders", old_rows(), **ANYWAY)["erased"] == 2


@pytest.mark.thorough
def test_the_hashes_of_release_1_0_lose_their_salt_and_follow_the_entity(
    tmp_path, tondo, monkeypatch
):
    project = unpacked(tmp_path, 5)
    home = project / ".tondo"
    monkeypatch.chdir(tmp_path / "fleet")
    monkeypatch.setenv("TONDO_HOME", str(home))
    with closing(sqlite3.connect(home / "lake/catalog.db")) as catalog:
        values = catalog.execute("SELECT property_value FROM iceberg_namespace_properties")
        salts = [
            each[0]["salt"] for (text,) in values if "salt" in text and (each := json.loads(text))
        ]
    store = tondo_api.open()
    before = store.join("questions.csv", "accounts").to_pylist()
    assert (len(salts), before[1]["fined__total"]) == (2, None)

    follow_definitions(store._transport.platform)
    assert [held(home, salt) for salt in salts] == [["keys/erasure"]] * 2
    assert store.join("questions.csv", "accounts").to_pylist() == before
    assert store.ingest("rides", "rides.parquet", **ANYWAY)["erased"] > 0
