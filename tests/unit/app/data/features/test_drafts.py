"""Joins of views that were defined in a notebook and never applied."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import tondo as python_api
import tondo.features as f
from tests.support.app.local_callers import store_of
from tests.support.findings.texts import finding_texts
from tests.support.loopback import on_port
from tests.unit.conftest import DEFINITIONS, PROJECT
from tondo.app.access.roles import Identity, Role
from tondo.app.api.application import build_app
from tondo.app.installation.compose import open_platform
from tondo.features.findings import FindingError
from tondo.serving.errors import Forbidden

NOON = datetime(2025, 3, 1, 12, tzinfo=UTC)
SPINE = [{"card": "a", "other": "b", "price": 8.0, "event_time": NOON}]
CARD, AMOUNT = f.Entity("card", key="card"), f.col("amount")
PAYMENTS = f.Source("payments", table="lake.payments", event_time="paid_at")
DOUBLED = """
from tondo.features import RequestView, ref
doubled = RequestView("doubled", {}, {"mean": ref("spending:mean_3h") * 2})
"""


def payments(scale=1.0):
    events = [("a", 1, -120), ("a", 3, -30), ("b", 7, -30), ("a", 50, 30)]
    return [
        {"card": card, "amount": amount * scale, "paid_at": NOON + timedelta(minutes=minutes)}
        for card, amount, minutes in events
    ]


def view(name="draft", source=PAYMENTS, **features):
    features = features or {"total": f.sum(AMOUNT)}
    return f.FeatureView(name, entity=CARD, source=source, features=features)


def joined(store, features, **options):
    return store.join(SPINE, features, **options).drop_columns([*SPINE[0]]).to_pylist()[0]


def add_project(folder, scale, spec="{tier: 2}"):
    folder.mkdir()
    (folder / "definitions.py").write_text(DEFINITIONS + DOUBLED)
    text = PROJECT.replace("shop", folder.name).replace("{tier: 2}", spec)
    (folder / "project.yaml").write_text(text)
    python_api.open().apply(folder)
    python_api.open().ingest(f"{folder.name}/payments", payments(scale))


def viewer_of(project):
    return store_of(Identity("ann", {project: Role.VIEWER}))


@pytest.fixture
def store(tmp_path):
    add_project(tmp_path / "shop", 1.0)
    return python_api.open()


def test_definitions_mix_with_references_and_leave_the_catalog_alone(store):
    def resources():
        with open_platform().catalog() as catalog:
            return catalog.list()

    before = resources()
    share = f.col("price") / f.ref("draft:total") + f.ref("spending:count_3h")
    request = f.RequestView("basket", {"price": float}, {"share": share})
    role = view().as_("payee", key={"card": "other"})
    assert joined(store, view(mean=f.sum(AMOUNT) / f.count())) == {"draft__mean": 2.0}
    assert joined(store, [request, view(), role, "spending:mean_3h"]) == {
        "basket__share": 4.0,
        "draft__total": 4.0,
        "payee__total": 7.0,
        "spending__mean_3h": 2.0,
    }
    lagged = f.FeatureService("lagged", [view(), "spending:count_3h"], lag=f.hours(1))
    assert joined(store, lagged) == {"draft__total": 1.0, "spending__count_3h": 1}
    assert resources() == before


def test_a_draft_stands_in_for_the_applied_view_unless_it_has_a_role(store):
    edited = view("spending", mean_3h=f.max(AMOUNT))
    expected = {"spending__mean_3h": 3.0, "doubled__mean": 6.0}
    assert joined(store, ["fraud", edited, "doubled:*"]) == expected
    expected = {"new__mean_3h": 3.0, "spending__mean_3h": 2.0}
    assert joined(store, [edited.as_("new", key={}), "spending:mean_3h"]) == expected


def test_a_source_on_files_is_not_confused_with_the_applied_one_of_its_name(store, tmp_path):
    (tmp_path / "files").mkdir()
    rows = [*payments(10.0), {"card": "c", "amount": 0.0, "paid_at": NOON + timedelta(hours=1)}]
    pq.write_table(pa.Table.from_pylist(rows), tmp_path / "files" / "a.parquet")
    files = f.Source("payments", at=f.Parquet(tmp_path / "files"), event_time="paid_at")
    row = joined(store, [view(source=files), "spending:mean_3h"])
    assert row == {"draft__total": 40.0, "spending__mean_3h": 2.0}
    row = joined(store, view(source=files), label="payments:amount", within="31min")
    assert row["label"] == 500.0
    with pytest.raises(Forbidden, match="permission to read"):
        joined(viewer_of("shop"), view(source=files))


def test_names_and_permissions_are_those_of_the_callers_project(store, tmp_path):
    add_project(tmp_path / "bank", 10.0, "{shared: [spending]}")
    bank, shop = viewer_of("bank"), viewer_of("shop")
    assert joined(bank, [view("spending", mean_3h=f.max(AMOUNT)), "doubled:*", "fraud"]) == {
        "spending__mean_3h": 30.0,
        "doubled__mean": 60.0,
    }
    row = joined(shop, [view(), "bank/spending:mean_3h"])
    assert row == {"draft__total": 4.0, "spending__mean_3h": 20.0}
    foreign = view("foreign", replace(PAYMENTS, name="theirs", table="lake.bank.payments"))
    for each in (foreign, view(source=replace(PAYMENTS, joins=[foreign]))):
        with pytest.raises(Forbidden, match="not a table in one of your projects"):
            joined(shop, each)
    for features in (
        [view(), "bank.doubled:*"],
        [view(), "bank.fraud"],
        [view().as_("bank.doubled", key={}), "bank.doubled:*"],
        f.RequestView("peek", {}, {"x": f.ref("bank.doubled:mean")}),
        view().as_("peek", key={"card": f.ref("bank.doubled:mean").cast(str)}),
    ):
        with pytest.raises(f.TondoError, match="not found"):
            joined(shop, features)
    with pytest.raises(f.TondoError, match="TONDO_PROJECT"):
        joined(store, view())


@pytest.mark.thorough
def test_a_remote_viewer_joins_a_draft(store):
    platform = open_platform()
    key = platform.keys().create("ann", role="viewer", projects=["shop"])
    with on_port(build_app(platform)) as port:
        remote = python_api.connect(f"http://127.0.0.1:{port}", key)
        row = joined(remote, [view(mean=f.sum(AMOUNT) / f.count()), "spending:count_3h"])
    assert row == {"draft__mean": 2.0, "spending__count_3h": 2}


def test_mistakes_get_a_hint(store):
    schema = {"card": str, "amount": int, "paid_at": datetime}
    for features, text in (
        (view(source=replace(PAYMENTS, table="lake.new")), r"(?s)has no data.*store\.ingest"),
        (view(source=replace(PAYMENTS, schema=schema)), "declares amount as int, but it is float"),
        (view(source=f.Source("facts", table="lake.payments"), x=f.last(AMOUNT)), "event_time="),
        (view(x=f.sum(f.col("amont"))), "Did you mean amount"),
        (f.sum(AMOUNT), "must be in a view"),
        ({"total": f.sum(AMOUNT)}, "must be in a view"),
        (PAYMENTS, "not a value of type Source"),
        (["fraud", f.FeatureService("late", [view()], lag=f.hours(1))], "different lags"),
    ):
        with pytest.raises(f.TondoError, match=text):
            joined(store, features)
    with pytest.raises(f.TondoError, match="Apply it first"):
        store.create_training_set(SPINE, view())


def test_a_draft_gets_warnings_under_its_public_names(store, tmp_path):
    with pytest.raises(FindingError, match="draft: share also counts events where the condition"):
        joined(store, view(share=f.count(AMOUNT > 1) / f.count()))
    draft = view(
        source=replace(PAYMENTS, event_id="card"),
        share=f.count() / f.count().where(f.col("card") == "A"),
    )
    remarks = "\n".join(finding_texts(store.write_join(SPINE, draft, tmp_path / "out.parquet")))
    assert "differs from the applied source of lake.payments in event_id=" in remarks
    assert "draft:share compares card with 'A'" in remarks
    assert "#" not in remarks


def test_a_draft_without_a_schema_gives_the_same_values_in_a_join_and_in_a_test(store):
    draft = view(
        step=f.mean(AMOUNT - f.previous(AMOUNT)),
        newest=f.sum(AMOUNT).over(f.events(1)),
        earlier=f.sum(AMOUNT).over(f.hours(2), ending=f.hours(1)),
        with_request=f.sum(AMOUNT).over(f.days(1)).including_request(),
        hourly=f.sum(AMOUNT).by(f.col("paid_at").hour()).values().mean(),
        idle=(f.query_time() - f.max(f.col("paid_at"))) / f.minutes(1),
    )
    expected = {"step": 2, "newest": 3, "earlier": 1, "with_request": 14, "hourly": 2, "idle": 30}
    everyone = replace(view("all"), entity=f.Entity("everyone", key=()))
    (row,) = store.join([{**SPINE[0], "amount": 10.0}], [draft, everyone]).to_pylist()
    assert {name: row[f"draft__{name}"] for name in expected} == expected
    assert row["all__total"] == 11
    frame = pa.Table.from_pylist(payments())
    assert draft.test(frame, NOON, key="a", request={"amount": 10.0}) == expected


def test_a_draft_on_a_single_file_is_refused_for_its_units(store, tmp_path):
    pq.write_table(pa.Table.from_pylist(payments()), tmp_path / "a.parquet")
    file = f.Source("file", at=f.Parquet(tmp_path / "a.parquet"), event_time="paid_at")
    request = f.RequestView("asked", {}, {"long": f.ref("spending:mean_3h") > f.days(1)})
    with pytest.raises(FindingError, match=r"(?s)late combines a duration.*long combines a"):
        joined(store, [view(source=file, late=f.last(AMOUNT) < f.days(1)), request])


def test_materializing_reports_an_error_once_under_its_public_name(store, tmp_path):
    code = """
import tondo.features as f
bad = f.FeatureView("bad", entity=spending.entity, source=spending.source,
                    features={"id": f.last(f.col("card").cast(int)) + 1})
"""
    (tmp_path / "shop" / "definitions.py").write_text(DEFINITIONS + DOUBLED + code)
    store.apply(tmp_path / "shop")
    assert str(finding_texts(store.materialize("bad", NOON))).count("bad:id") == 1
