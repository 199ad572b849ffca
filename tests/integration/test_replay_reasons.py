"""Logged predictions are reproduced for every kind of model, or get the true reason."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest

from tests.support.app.direct_erasure import erase
from tests.support.app.replay_shop import FAMILY, FILES, ReplayShop, orders
from tondo.app.access.roles import Identity, Role
from tondo.app.client.transport import as_documents
from tondo.app.errors import NotFound
from tondo.app.projects.apply.service.sending import pack_project
from tondo.app.serving.replay import operations
from tondo.app.serving.replay.service.model_summary import summarize_models
from tondo.app.serving.replay.service.scoring import load_version
from tondo.features.definitions.subject import Subject
from tondo.features.system.progress import ignore_progress
from tondo.serving.errors import Forbidden
from tondo.serving.prediction_logs.buffer import table_name

pytestmark = pytest.mark.thorough
LOG, REWRITE = table_name(FAMILY), ("f.count().over", "f.count(amount).over")
LABEL, ROUNDS = 'label="returned"', "rounds=12"


def reasons(report: Any) -> dict[str, int]:
    return {each["reason"]: each["rows"] for each in report["reproduction"]["reasons"]}


@pytest.mark.parametrize(
    "edits",
    [
        [(LABEL, 'label="country"'), (ROUNDS, 'rounds=4, answer="classes"')],
        [(LABEL, 'label="amount"'), (ROUNDS, 'rounds=4, answer="quantiles", quantiles=(0.1, 0.9)')],
        [(LABEL, f'{LABEL}, group="customer_id"'), (ROUNDS, 'rounds=4, answer="ranking"')],
        [(ROUNDS, 'rounds=2, framework="torch"')],
        [("history = {", 'history = {"by": f.count().by("country"), "k": f.last(amount, k=2), ')],
        [
            (
                "from tondo.features import",
                "from definitions import f, orders\nfrom tondo.features import",
            ),
            (LABEL, 'label=f.Label(orders, f.count() > 0, within=f.hours(9), on="customer_id")'),
        ],
    ],
    ids=["classes", "quantiles", "ranking", "torch", "maps and lists", "window label"],
)
def test_other_models_are_reproduced_bit_for_bit(tmp_path: Path, edits: Any) -> None:
    shop = ReplayShop(tmp_path, *edits)
    shop.run_day(rows_per_request=3)
    report = shop.replay(project=shop.changed(REWRITE), train=True)
    assert (report["reproduction"]["reproduced"], reasons(report)) == (40, {})
    assert (report["comparison"]["rows"], report["comparison"]["changed"]) == (40, 0)


def test_backfills_are_reproduced_even_for_view_versions_that_are_gone(tmp_path: Path) -> None:
    shop = ReplayShop(tmp_path)
    for seed in (1, 2, 3):
        shop.run_day()
        shop.store.ingest("orders", orders(55, 56, seed))
    report = shop.replay(project=shop.changed(REWRITE))
    assert (reasons(report), report["comparison"]["rows"], report["comparison"]["changed"]) == (
        {},
        120,
        0,
    )


def test_replaced_rows_are_explained_and_not_taken_for_an_effect(tmp_path: Path) -> None:
    shop = ReplayShop(tmp_path)
    shop.run_day()
    rows = shop.platform.lake().scan("lake.orders", columns=orders(0, 1).column_names).to_pylist()
    day = [row for row in rows if str(row["at"].date()) == "2024-02-25"]
    shop.store.ingest("orders", [row for row in day if row["customer_id"]], replace="2024-02-25")
    affected = sum(row["customer_id"] == 0 for row in shop.served)
    report = shop.replay(project=shop.changed(REWRITE))
    assert reasons(report) == {"replaced": affected}
    assert (report["comparison"]["rows"], report["comparison"]["changed"]) == (40 - affected, 0)


def test_an_erasure_explains_the_features_of_other_entities(tmp_path: Path) -> None:
    view = (
        'shop = f.Entity("shop", key=())\n'
        'everyone = f.FeatureView("everyone", entity=shop, source=orders, features=history)\n'
    )
    shop = ReplayShop(tmp_path, ("risk = ", f"{view}risk = "), ("[buying,", "[everyone, buying,"))
    shop.store.materialize("everyone")
    shop.run_day()
    library = shop.platform.library()
    subject = Subject.from_keys(library.view("buying").entity, [[0]])
    erase(shop.platform, library, subject, ignore_progress)
    assert reasons(shop.replay()) == {"erased": sum(r["customer_id"] != 0 for r in shop.served)}
    verdict = shop.replay(project=shop.changed(REWRITE))["verdict"]
    assert "history" in [check["check"] for check in verdict["checks"] if not check["passed"]]


def test_an_erasure_is_no_excuse_for_the_features_of_unrelated_entities(tmp_path: Path) -> None:
    shop = ReplayShop(tmp_path)
    shop.run_day()
    lake, library = shop.platform.lake(), shop.platform.library()
    log = lake.scan(LOG)
    index = next(n for n, row in enumerate(shop.served) if row["customer_id"])
    row = log.to_pylist()[index]
    damaged_rows = [row | {"buying__orders": 999}, row | {"prediction": 0.123}]
    lake.append(LOG, pa.Table.from_pylist(damaged_rows, log.schema))
    subject = Subject.from_keys(library.view("buying").entity, [[0]])
    erase(shop.platform, library, subject, ignore_progress)
    assert reasons(shop.replay()) == {"unexplained": 2}


def test_a_new_python_function_is_replayed(tmp_path: Path) -> None:
    function = "@f.function\ndef same(x: float) -> float:\n    return x\n\namount = f"
    shop = ReplayShop(tmp_path, ("amount = f", function), ("f.sum(amount)", "f.sum(same(amount))"))
    shop.run_day()
    report = shop.replay(project=shop.changed(("return x", "return x * 9")))
    assert reasons(report) == {}
    assert [each["feature"] for each in report["comparison"]["features"]] == ["buying:spent"]
    failing = shop.replay(
        project=shop.changed(
            ("same(amount))", "amount)"),
            (": amount}", ": same(amount)}"),
            ("return x", "return x / (x < 150)"),
        )
    )
    count = sum(row["amount"] >= 150 for row in shop.served)
    assert f"fails to compute basket:amount in {count} rows" in str(failing["verdict"]["checks"])
    assert not failing["verdict"]["passed"]


def test_a_table_without_times_is_reproduced_as_it_was_materialized(tmp_path: Path) -> None:
    definitions = (
        'tiers = f.Source("tiers", table="lake.tiers", schema={"customer_id": int, "n": int})\n'
        'tier = f.FeatureView("tier", entity=customer, source=tiers, '
        'features={"n": f.last(f.col("n"))})\n'
    )
    shop = ReplayShop(tmp_path, ("risk = ", f"{definitions}risk = "))
    shop.run_day()
    shop.store.apply(shop.changed(("[buying,", "[tier, buying,")))
    for level in range(3):
        shop.store.ingest("tiers", [{"customer_id": n, "n": n + level} for n in range(30)])
        shop.clock.advance(1)
        if level == 0:
            shop.store.train(FAMILY, local=True)
        if level != 1:
            shop.store.materialize("tier")
        shop.run_day(2)
    report = shop.replay(version=2)
    assert (report["reproduction"]["reproduced"], report["comparison"]["rows"]) == (160, 160)
    assert 0 < report["comparison"]["changed"] <= 40


def test_foreign_and_damaged_rows_are_told_apart(tmp_path: Path) -> None:
    other = (
        FILES["deployment.yaml"].replace(": returns", ": spare").replace("version: 1", "version: 2")
    )
    shop = ReplayShop(
        tmp_path, ("version: 1}", f"version: 1, fallback: {{model: spare}}}}\n---{other}")
    )
    for depth in (2, 3):
        shop.store.train(FAMILY, local=True, max_depth=depth)
    shop.run_day()
    lake = shop.platform.lake()
    log = lake.scan(LOG)
    changes: list[tuple[int, dict[str, Any]]] = [
        (1, {"prediction": 0.123}),
        (2, {"buying__orders": 999}),
        (4, {"arm": "shadow"}),
        (5, {"version": 2}),
        (6, {"version": 2, "degradation": 4}),
        (7, {"version": 3}),
        (8, {"arm": "canary"}),
    ]
    copies = [{**row, **values} for count, values in changes for row in log[:count].to_pylist()]
    lake.append(LOG, pa.Table.from_pylist(copies, log.schema))
    shutil.move(load_version(shop.platform, FAMILY, 3)[1].path, tmp_path / "lost")
    report = shop.replay()
    assert reasons(report) == {"unexplained": 3, "fallback": 6, "missing_version": 7}
    assert (report["reproduction"]["reproduced"], report["verdict"]["passed"]) == (48, False)
    assert "4 shadow" in report["notes"][0]
    assert "5 predictions by other deployments" in " ".join(report["notes"])


def test_a_viewer_can_replay_but_not_train(tmp_path: Path) -> None:
    shop = ReplayShop(tmp_path)
    shop.run_day()
    project = shop.changed((ROUNDS, "rounds=3"))

    def replay(roles: dict[str, Role], **options: Any) -> Any:
        caller = Identity("key:ann", roles)
        operations.replay.check(shop.platform, caller, deployment="returns")
        with pack_project(project) as archive:
            request = {
                "definitions": as_documents(shop.store._load([project])[0]),
                "models": [*summarize_models(project)],
                "code": str(archive),
                **options,
            }
            return operations.replay.call(
                shop.platform,
                caller,
                deployment="returns",
                request=request,
                advance=ignore_progress,
            )

    assert "takes a training run" in replay({"shop": Role.VIEWER})["candidate"]["not_replayed"][0]
    assert replay({"shop": Role.OWNER})["candidate"]["trained"]
    with pytest.raises(Forbidden):
        replay({"shop": Role.VIEWER}, train=True)
    with pytest.raises(NotFound):
        replay({"other": Role.OWNER})
