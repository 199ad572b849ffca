"""The catalog of features as people use it: listed, searched, described, and who uses what."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

from tests.support.training.learnable_flights import flights_library
from tondo.app.control.client import control
from tondo.app.control.service import build_apply_arguments
from tondo.app.data.discovery.policy.words import SearchQuery, correct_spelling
from tondo.app.data.discovery.service.describe import describe
from tondo.app.data.discovery.service.index import FeatureFilters
from tondo.app.data.discovery.service.search import (
    DiscoveryContext,
    index_library,
    open_applied_index,
)
from tondo.app.errors import NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.projects.apply.service.loading.paths import load_path
from tondo.features import (
    Entity,
    FeatureService,
    FeatureView,
    Library,
    Source,
    col,
    count,
    last,
    mean,
    ref,
)
from tondo.features.durations import hours
from tondo.features.testing import ManualClock

card = Entity("card", key="card")
paid = Source(
    "payments",
    table="lake.payments",
    event_time="paid_at",
    schema={"card": str, "amount": float, "paid_at": "time", "shop": str},
)
spending = FeatureView(
    "spending",
    entity=card,
    source=paid,
    owner="risk",
    tags=("Money", "fraud"),
    description="What a card pays, mean and all.",
    features={
        "amount_3h": mean(col("amount")).over(hours(3)),
        "count_3h": count().over(hours(3)),
        "amount": mean(col("amount")),
        "rise": ref("amount_3h") - ref("amount"),
    },
)
old = FeatureView(
    "shops",
    entity=card,
    source=paid,
    owner="sales",
    deprecated="Use spending.",
    features={"amount_all": count(col("shop"))},
)


@pytest.fixture
def library() -> Library:
    """Two services over one view of carriers and one of the request."""
    return flights_library()


@pytest.fixture
def payments() -> Iterator[DiscoveryContext]:
    """Two views of cards, one of them deprecated, and a service that reads one feature."""
    fraud = FeatureService("fraud", ["spending:rise"])
    with index_library(Library.from_definitions([spending, old, fraud])) as known:
        yield known


def found(known: DiscoveryContext, text: str, **wanted: Any) -> list[str]:
    """The features that a search shows, in order."""
    return [
        row["ref"]
        for row in known.index.fetch_page(FeatureFilters(**wanted), search=SearchQuery(text)).rows
    ]


def test_every_feature_is_one_row(library: Library) -> None:
    """Features of views come with their lineage, those of requests after them."""
    with index_library(library) as known:
        rows = known.index.fetch_page(FeatureFilters()).rows
    assert [row["ref"] for row in rows] == [
        *("carrier_delay:mean_3h", "carrier_delay:flights_3h"),
        *("leg:distance", "leg:evening", "leg:dest"),
    ]
    assert rows[0]["columns"] == ["arr_delay"]
    assert (rows[0]["dtype"], rows[0]["window"], rows[0]["entity"]) == (
        *("float", hours(3)),
        "carrier",
    )
    assert len({tuple(row) for row in rows}) == 1
    assert [row["dtype"] for row in rows[2:]] == ["float", "bool", "str"]


def test_the_best_comes_first(payments: DiscoveryContext) -> None:
    """The very name, then names that begin so, then words elsewhere; deprecated ones last."""
    assert found(payments, "amount") == [
        "spending:amount",
        "spending:amount_3h",
        "shops:amount_all",
        "spending:rise",
    ]
    assert found(payments, "spending RISE")[0] == "spending:rise"
    assert found(payments, "spending nothing") == []
    assert found(payments, "money 3h") == [
        *("spending:amount_3h", "spending:count_3h", "spending:rise")
    ]


@pytest.mark.parametrize(
    ("typed", "known"),
    [("amuont", "amount"), ("spendin_rise", None), ("frad moeny", "fraud money"), ("zzzzz", None)],
)
def test_typos_are_corrected(payments: DiscoveryContext, typed: str, known: str | None) -> None:
    """Each unknown word is replaced by the nearest that there is; what is right stays."""
    other = correct_spelling(
        SearchQuery(typed), payments.index.contains_word, payments.index.spelling_candidates
    )
    assert (other and other.text) == known


@pytest.mark.parametrize(
    ("wanted", "count"),
    [
        ({"owner": "risk"}, 4),
        ({"tag": "Money"}, 4),
        ({"tag": "Mone"}, 0),
        ({"deprecated": True}, 1),
        ({"deprecated": False, "entity": "card"}, 4),
        ({"source": "payments"}, 5),
        ({"owner": "sales", "tag": "fraud"}, 0),
    ],
)
def test_filters_are_combined(
    payments: DiscoveryContext, wanted: dict[str, Any], count: int
) -> None:
    """Every filter that is given must hold, in lists and in searches."""
    assert payments.index.fetch_page(FeatureFilters(**wanted)).total == count
    assert len(found(payments, "", **wanted)) == count


def test_pages_make_up_the_whole(payments: DiscoveryContext) -> None:
    """Pages of any size, one after another, are the list, and each knows how long that is."""
    whole = payments.index.fetch_page(FeatureFilters())
    pages = [
        payments.index.fetch_page(FeatureFilters(), 2, start) for start in range(0, whole.total, 2)
    ]
    assert [row for page in pages for row in page.rows] == whole.rows
    assert {page.total for page in pages} == {5}


def test_descriptions_list_inputs_and_users(payments: DiscoveryContext) -> None:
    """From a column to the services and back, through features that are made of features."""
    column = describe(payments, "payments.amount")
    assert column["features"] == ["spending:amount", "spending:amount_3h", "spending:rise"]
    assert column["services"] == ["fraud"]
    assert describe(payments, "lake.payments.shop")["services"] == []
    assert describe(payments, "payments.paid_at")["services"] == ["fraud"]
    feature = describe(payments, "spending:amount_3h")
    assert (feature["features"], feature["services"]) == (["spending:rise"], ["fraud"])
    assert describe(payments, "spending:count_3h")["services"] == []
    assert "payments.amount" in describe(payments, "fraud")["madeOf"]
    assert describe(payments, "payments")["columns"]["shop"] == "str"


def test_a_column_may_have_a_dot_in_its_name() -> None:
    """As the fields of a struct have, after the name of the source or of its table."""
    schema = {"shop": str, "address.city": str, "at": datetime}
    first = Source("lake", table="lake.orders", event_time="at", schema=schema)
    city = last(col("address.city"))
    view = FeatureView("cities", entity=Entity("shop", key="shop"), source=first,
                       features={"city": city})  # fmt: skip
    with index_library(Library.from_definitions([view])) as known:
        for name in ("lake.address.city", "lake.orders.address.city"):
            column = describe(known, name)
            assert (column["column"], column["dtype"]) == ("lake.address.city", "str")
            assert column["features"] == ["cities:city"]
        assert describe(known, "cities:city")["madeOf"] == [
            *("lake.address.city", "lake.at", "lake.shop")
        ]
        with pytest.raises(NotFound) as caught:
            describe(known, "lake.address.town")
    assert "address.city" in caught.value.hint


@pytest.mark.parametrize(
    ("wanted", "hint"),
    [
        ("carrier_dela", "carrier_delay"),
        ("lat", "late"),
        ("carrier_delay:mean_3", "mean_3h"),
        ("carrier_dela:mean_3h", "carrier_delay"),
        ("leg:evenin", "evening"),
        ("landing.arr_delay", "landings"),
        ("landings.arr_dela", "arr_delay"),
    ],
)
def test_an_unknown_name_gets_a_hint(library: Library, wanted: str, hint: str) -> None:
    """The nearest view, service, feature, source or column is named."""
    with index_library(library) as known, pytest.raises(NotFound) as caught:
        describe(known, wanted)
    assert hint in caught.value.hint


def test_an_applied_column_leads_to_deployments(tmp_path: Path, shop: Path) -> None:
    """Models and deployments of the catalog stand at the end of the line, and at its beginning."""
    platform = _applied(tmp_path, shop)
    with open_applied_index(platform) as known:
        column = describe(known, "payments.amount")
        assert column["models"] == ["shop.fraud"]
        assert column["deployments"] == [{"name": "fraud", "model": "shop.fraud", "version": None}]
        assert "payments.amount" in describe(known, "shop.fraud")["madeOf"]


def test_the_index_follows_the_catalog(tmp_path: Path, shop: Path) -> None:
    """After any change it says what an index made anew says; without one it reads nothing."""
    platform = _applied(tmp_path, shop)
    with open_applied_index(platform) as known:
        assert found(known, "mean_6h") == []
    definitions = shop / "definitions.py"
    definitions.write_text(definitions.read_text().replace('"mean_3h"', '"mean_6h"'))
    _applied(tmp_path, shop)
    with open_applied_index(platform) as known:
        assert found(known, "mean_6h") == ["spending:mean_6h"]
        assert found(known, "mean_3h") == []
        kept = (
            known.index.fetch_page(FeatureFilters()),
            known.index.downstream_nodes("column/payments.amount"),
        )
        with platform.catalog() as catalog:
            assert known.index.refresh(catalog.resource_revisions(), _never) == 0
    for file in platform.home.features_index.parent.glob("features.db*"):
        file.unlink()
    with open_applied_index(platform) as known:
        anew = (
            known.index.fetch_page(FeatureFilters()),
            known.index.downstream_nodes("column/payments.amount"),
        )
    assert kept == anew


def _applied(root: Path, project: Path) -> Platform:
    settings = load_settings(environ={}).model_copy(update={"home": root / "home"})
    platform = Platform(settings, ManualClock(1_000_000))
    loaded = load_path(project)
    with control(platform, "test") as commands:
        commands.ask("apply", build_apply_arguments(loaded.resources, [loaded.project]))
    return platform


def _never(addresses: Any) -> Any:
    raise AssertionError(f"nothing has changed, but {addresses} are loaded")
