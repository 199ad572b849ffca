"""Joined sources as definitions: what they mean, what is refused, and what follows from changes."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.conftest import Tondo
from tondo.features import (
    DefinitionError,
    Entity,
    FeatureView,
    Library,
    Source,
    col,
    count,
    days,
    hours,
    last,
    mean,
)
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.serial import to_data

ITEM, USER = Entity("item", key="item", type=int), Entity("user", key="user")
CHANGES = Source("changes", table="lake.changes", event_time="at",
                 schema={"item": int, "price": float, "at": "time"})  # fmt: skip
PRICES = FeatureView("prices", entity=ITEM, source=CHANGES,
                     features={"price": last(col("price")), "n": count()})  # fmt: skip
RECENT = FeatureView("recent", entity=ITEM, source=replace(CHANGES, keep=days(30)),
                     features={"n": count().over(days(2))})  # fmt: skip
SEEN = {"user": str, "item": int, "at": "time"}


def seen(**options: Any) -> Source:
    """Items that users have seen, with their prices."""
    about: dict[str, Any] = {"event_time": "at", "schema": SEEN, "joins": [PRICES]}
    return Source("seen", table="lake.seen", **about | options)


def taste(source: Source) -> FeatureView:
    """The prices that a user looks at."""
    price = mean(col("prices__price")).over(hours(24))
    return FeatureView("taste", entity=USER, source=source, features={"price": price})


def test_rows_have_the_features_of_joined_views_as_columns() -> None:
    """A test of a view gives them their values."""
    view = taste(seen())
    assert view.dtypes() == {"price": "float"}
    at = datetime(2026, 1, 2, tzinfo=UTC)
    rows = [{"user": "u", "at": datetime(2026, 1, 1, 22, tzinfo=UTC), "prices__price": 4.0}]
    assert view.test(rows, at) == {"price": 4.0}


def test_only_features_that_are_read_belong_to_the_meaning() -> None:
    """Stored definitions are equal, and another feature of the joined view changes nothing."""
    view = taste(seen())
    assert from_data(to_data(view)) == view
    more = replace(PRICES, features={**PRICES.features, "n": count().over(hours(1))})
    other = replace(PRICES, features={"price": last(col("price") * 2)})
    assert taste(seen(joins=[more])).fingerprint == view.fingerprint
    assert taste(seen(joins=[other])).fingerprint != view.fingerprint
    assert seen(joins=[RECENT], keep=days(27)).joined == {"recent__n": "int"}
    bare = FeatureView("n", entity=USER, source=seen(), features={"n": count()})
    assert bare.fingerprint == replace(bare, source=seen(joins=None)).fingerprint


def test_an_earlier_meaning_keeps_the_features_that_it_was_joined_with() -> None:
    """Models that were trained on it are served with it."""
    other = replace(PRICES, features={"price": last(col("price") * 2)})
    library = Library.from_definitions([taste(seen(joins=[other]))], earlier=[taste(seen())])
    assert [view.fingerprint for view in library.earlier_views()] == [taste(seen()).fingerprint]


@pytest.mark.parametrize(
    ("options", "what"),
    [
        ({"joins": ["prices"]}, "joins= must contain feature views, got str"),
        ({"joins": [PRICES, PRICES]}, "'prices' twice"),
        ({"joins": [taste(seen())]}, "nested joins are not supported"),
        ({"joins": [RECENT], "keep": days(29)}, "does not retain events"),
        ({"schema": {"user": str, "at": "time"}}, "no such column"),
        ({"schema": SEEN | {"item": str}}, "item: int, but the source has str"),
        ({"schema": SEEN | {"prices__n": int}}, "both a column and a joined feature"),
        ({"schema": SEEN | {"old": bool}, "before_image": "old"}, "before_image="),
        ({"schema": {"user": str, "item": int}, "event_time": ""}, "joins= requires event_time"),
    ],
)
def test_invalid_joins_are_rejected(options: dict[str, Any], what: str) -> None:
    """With a hint."""
    with pytest.raises(DefinitionError, match=what) as error:
        seen(**options)
    assert error.value.hint


PROJECT = """
from datetime import datetime
import tondo.features as f

item, user = f.Entity("item", key="item", type=int), f.Entity("user", key="user")
changes = f.Source("changes", table="lake.changes", event_time="at")
prices = f.FeatureView("prices", entity=item, source=changes,
                       features={"price": f.last(f.col("price"))})
seen = f.Source("seen", table="lake.seen", event_time="at", joins=[prices])
taste = f.FeatureView("taste", entity=user, source=seen,
                      features={"price": f.mean(f.col("prices__price"))})
shop = f.FeatureService("shop", [taste])
"""


@pytest.mark.thorough
def test_a_project_joins_tables_without_declared_columns(tondo: Tondo, tmp_path: Path) -> None:
    """From files to a training set and online; another project can have the same names."""
    for name in ("shop", "twin"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "definitions.py").write_text(PROJECT)
    first, second, third = (datetime(2026, 1, day, tzinfo=UTC) for day in (1, 2, 3))
    changes = {"item": [1, 1], "price": [2.5, 9.5], "at": [first, third]}
    pq.write_table(pa.table(changes), tmp_path / "changes.parquet")
    pq.write_table(
        pa.table({"user": ["u"], "item": [1], "at": [second]}), tmp_path / "seen.parquet"
    )
    (tmp_path / "spine.csv").write_text("user,event_time\nu,2026-01-04T00:00:00Z\n")
    for name in ("shop", "twin"):
        assert tondo("apply", tmp_path / name, "--yes").code == 0
    for name in ("changes", "seen"):
        file = tmp_path / f"{name}.parquet"
        assert tondo("features", "ingest", f"shop/{name}", file).code == 0
    out = tmp_path / "out.csv"
    spine = tmp_path / "spine.csv"
    done = tondo("features", "join", "--spine", spine, "--features", "shop/shop", "--out", out)
    assert done.code == 0, done
    assert out.read_text().splitlines()[1].endswith(",2.5")
    assert tondo("features", "materialize", "shop/taste").code == 0
    assert '"taste__price": 2.5' in tondo("features", "get", "shop/shop", "--key", "user=u").out
    used = tondo("features", "describe", "shop/prices").out
    assert "- shop" in used
