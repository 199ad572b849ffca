"""``init --data`` counts each row once, and keeps different things with the same id apart."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pandas as pd
import pytest

from tests.conftest import Tondo
from tests.support.training.drafting.identity import Frames, Random, chain
from tests.support.training.drafting.overlaps import exports, shop, stored
from tests.support.training.drafting.prepare_script import check_prepare_script
from tests.support.training.drafting.structure import ROWS, Drafter, days, draft, random, write
from tondo.app.errors import BadInput

__all__ = ["draft", "random"]


def with_copies(rows: pd.DataFrame, share: float) -> pd.DataFrame:
    """Repeats a share of the rows."""
    return pd.concat([rows, rows.sample(frac=share, random_state=1)])


@pytest.mark.sampled
@pytest.mark.parametrize("share", [0.02, 1])
@pytest.mark.parametrize("has_overlap", [False, True])
def test_duplicates_with_an_id_or_time_count_once(
    draft: Drafter, random: Random, share: float, has_overlap: bool
) -> None:
    """In the table to learn from, a list and a history."""
    tables = {name: rows for name, rows in shop(random).items() if name != "order_items"}
    files = exports(tables, "overlapping") if has_overlap else tables
    project = draft({name: with_copies(rows, share) for name, rows in files.items()})
    assert check_prepare_script(project.folder) == set(tables)
    for name, rows in tables.items():
        assert sorted(stored(project, name).customer_id) == sorted(rows.customer_id)


@pytest.mark.thorough
def test_equal_lines_are_a_question(draft: Drafter, random: Random) -> None:
    """Unless chance explains them."""
    tables = shop(random)
    said = draft(tables).said
    assert "duplicate rows, which all count" in said
    assert "[duplicate-rows]" not in said
    lines = tables["order_items"] = with_copies(tables["order_items"], 0.1)
    assert "add --duplicates order_items=drop. [duplicate-rows]" in draft(tables).said
    for action, rows in {"drop": lines.drop_duplicates(), "keep": lines}.items():
        project = draft(tables, duplicates=f"order_items={action}")
        totals = stored(project, "order_items_summary").sort_values("order_id").quantity_sum
        assert totals.tolist() == rows.groupby("order_id").quantity.sum().tolist()
        assert "duplicate-rows" not in project.questions


def test_export_times_and_new_columns_do_not_hide_copies(draft: Drafter, random: Random) -> None:
    """Each cumulative export has its own date, and the first lacks a column."""
    tables = shop(random)
    files = exports({"visits": tables["visits"].assign(score=random.random(2000))}, "cumulative")
    for number, rows in enumerate(files.values()):
        rows["exported_at"] = days([300 + number])[0]
    del files["visits_2025-01"]["score"]
    project = draft({"orders": tables["orders"], **files})
    assert stored(project, "visits").minutes.tolist() == tables["visits"].minutes.tolist()
    check_prepare_script(project.folder)


def monthly(tables: Frames) -> Frames:
    """Orders and their lines in three files each, numbered from 1 in each."""
    return {
        f"{name}_2025-0{month + 1}": rows.assign(order_id=rows.order_id % 300 + 1)
        for name in ("orders", "order_items")
        for month, rows in tables[name].groupby(tables[name].order_id // 300)
    }


@pytest.mark.sampled
@pytest.mark.parametrize("key", ["order_id", "id"])
def test_ids_that_restart_in_each_file_stay_apart(draft: Drafter, random: Random, key: str) -> None:
    """Customers keep their ids."""
    tables = shop(random)
    files = {
        name: rows.rename(columns={"order_id": key}) if "y" in rows else rows
        for name, rows in monthly(tables).items()
    }
    (option,) = re.findall(r"add --within (\S+=file)\. \[uncertain-key", draft(files).said)
    project = draft(files, within=option)
    orders, summary = stored(project, "orders"), stored(project, "order_items_summary")
    totals = orders[key].map(summary.set_index("order_id").quantity_sum).dropna()
    assert totals.to_dict() == tables["order_items"].groupby("order_id").quantity.sum().to_dict()
    assert orders.customer_id.tolist() == tables["orders"].customer_id.tolist()
    check_prepare_script(project.folder)


@pytest.mark.thorough
def test_an_ambiguous_reference_to_restarting_ids_is_refused(
    draft: Drafter, random: Random
) -> None:
    """The option in the hint works."""
    files = monthly(shop(random))
    files["order_items"] = pd.concat([files.pop(n) for n in list(files) if "items" in n])
    with pytest.raises(BadInput, match="not clear which file") as error:
        draft(files, within="orders.order_id=file")
    draft(
        files,
        within="orders.order_id=file",
        link=re.findall(r"--link (\S+=none)", error.value.hint),
    )


def test_snapshots_of_customers_keep_their_ids(draft: Drafter, random: Random) -> None:
    """Unless the user says that each file has other people."""
    files = {
        f"customers_{n}": {
            "customer_id": range(300),
            "use": random.random(300),
            "y": random.random(300),
        }
        for n in range(3)
    }
    assert 'by="customer_id"' in draft(files).split
    assert stored(draft(files, within="customer_id=file"), "customers").customer_id.is_unique


@pytest.mark.thorough
@pytest.mark.parametrize("tenant", ["store_id", "mandant"])
def test_features_stay_within_the_tenant(draft: Drafter, random: Random, tenant: str) -> None:
    """Facts, the table's own history, and that of another table."""
    tables, key = chain(random, tenant), [tenant, "customer_id"]
    orders, project = tables["orders"], draft(tables)
    assert 'key="customer_id"' not in project.definitions
    joined = project.load().join(orders, "y_inputs", time="lent_at").to_pandas()
    prefix = f"{tenant.removesuffix('_id')}_customer"
    ages = orders.merge(tables["customers"], on=key, how="left").age
    assert joined[f"{prefix}_facts__age"].tolist() == ages.tolist()
    for name, time in {"orders": "lent_at", "visits": "seen_at"}.items():
        pairs = orders.reset_index().merge(tables[name].rename(columns={time: "then"}), on=key)
        start = (pairs.lent_at - pd.Timedelta(days=30)).dt.floor("D")  # windows move in hops
        counts = pairs.then.between(start, pairs.lent_at, "left").groupby(pairs["index"]).sum()
        assert joined[f"{prefix}_{name}__count_30d"].tolist() == counts.tolist()


@pytest.mark.thorough
def test_the_options_name_the_tenant_of_a_single_table(draft: Drafter, random: Random) -> None:

    tables = chain(random, "store_id")
    orders = tables["orders"].assign(order_id=range(ROWS))

    for project in (
        draft({"orders": orders}, within="orders.customer_id=store_id"),
        draft({"orders": orders}, key="store_id,customer_id"),
    ):
        assert "for the same store_id and customer_id" in project.said
        assert 'key="customer_id"' not in project.definitions


def test_a_table_without_the_tenant_is_not_linked(draft: Drafter, random: Random) -> None:
    """Its rows could belong to the customer of any store."""
    tables = chain(random, "store_id")
    del tables["visits"]["store_id"]
    assert "Not used: visits, because visits has no store_id" in draft(tables).said


@pytest.mark.thorough
@pytest.mark.parametrize("gaps", [0, 0.1])
def test_a_number_with_the_values_of_a_key_is_offered_as_a_link(
    draft: Drafter, random: Random, gaps: float
) -> None:
    """Also if gaps have made it a float."""
    via = pd.Series(random.integers(1, 4, ROWS)).mask(random.random(ROWS) < gaps)
    orders = shop(random)["orders"].assign(ShipVia=via, boxes=random.integers(1, 4, ROWS))
    tables = {"orders": orders, "shippers": {"ShipperID": [1, 2, 3], "fee": [2.5, 1.5, 4.0]}}
    project = draft(tables)
    assert project.reads("boxes")
    assert "add --link orders.shipvia=shippers.shipperid. [uncertain-key]" in project.said
    linked = draft(tables, link="orders.shipvia=shippers.shipperid")
    assert (linked.reads("fee"), linked.reads("shipvia")) == (True, False)
    assert not draft({"orders": orders}, ids="orders.shipvia").reads("shipvia")


def test_ids_that_restart_within_one_file_stay_apart(draft: Drafter, random: Random) -> None:
    """A column for the period in both tables keeps them apart."""
    tables = {name: rows for name, rows in shop(random).items() if "order_id" in rows}
    expected = tables["order_items"].groupby("order_id").quantity.sum().tolist()
    for rows in tables.values():
        rows["season"], rows["order_id"] = divmod(rows.order_id, 300)
    assert stored(draft(tables), "order_items_summary").quantity_sum.tolist() == expected


def test_the_options_work_on_the_command_line(tondo: Tondo, tmp_path: Path, random: Random) -> None:
    """All three together."""
    (file,) = write(tmp_path, {"orders": with_copies(chain(random, "site")["orders"], 0.1)})
    options = ["--within", "customer_id=site", "--id", "pages", "--duplicates", "orders=keep"]
    tondo("init", str(tmp_path / "p"), "--data", str(file), "--predict", "y", *options)
    definitions = (tmp_path / "p/definitions.py").read_text()
    assert 'key=("site", "customer_id")' in definitions
    assert "pages_mean" not in definitions
    assert (tmp_path / "p/data/orders.csv").exists()


@pytest.mark.sampled
@pytest.mark.parametrize(
    "options",
    [
        *({"within": f"customer_id{end}"} for end in ("", "=file", "=customer_id", "=y", "=x")),
        {"duplicates": "orders"},
        {"ids": "lent_at"},
        {"ids": "pages", "keep": "pages"},
    ],
)
def test_bad_options_are_refused(draft: Drafter, random: Random, options: dict[str, Any]) -> None:
    """With a hint."""
    with pytest.raises(BadInput) as error:
        draft({"orders": shop(random)["orders"]}, **options)
    assert error.value.hint


@pytest.mark.parametrize("is_one_person", [False, True])
def test_habits_show_whether_an_id_is_one_person_in_all_stores(
    draft: Drafter, random: Random, is_one_person: bool
) -> None:
    """Without a customers table, only the visits can show this."""
    tables = chain(random, "site")
    people = tables["visits"].groupby(["customer_id"] if is_one_person else ["site", "customer_id"])
    tables["visits"]["minutes"] += random.random(120)[people.ngroup()]
    del tables["customers"]
    assert ("only unique within its site" not in draft(tables).said) == is_one_person
