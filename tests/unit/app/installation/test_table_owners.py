"""Not even an operator can give one project's dead letters or predictions to another project."""

from __future__ import annotations

from typing import Any

import pyarrow as pa
import pytest

from tests.support.app.hidden_projects import send, source
from tondo.app.catalog.resources import make
from tondo.app.errors import Conflict
from tondo.app.installation.compose import open_platform
from tondo.app.installation.table_owners import TABLE_PROJECT_KEY
from tondo.app.operations.declaring import local_identity
from tondo.app.projects.apply import operations
from tondo.features import Entity, FeatureService, FeatureView, count
from tondo.features.offline.lake import TableSpec

CUSTOMER, ORDERS = Entity("customer", key="id"), source("orders", "lake.orders")
BUYING = FeatureView("buying", entity=CUSTOMER, source=ORDERS, features={"n": count()})
MODEL = make("ModelFamily", "returns", {"service": "risk"})
SHOP = (CUSTOMER, ORDERS, BUYING, FeatureService("risk", [BUYING]), MODEL)
DERIVED = [
    "lake.orders_dead_letters",
    "lake.predictions_returns",
    "lake.predictions_returns_v0123abcd",
]


def _apply(project: str, *things: Any) -> None:
    send(operations.apply, local_identity(), make("Project", project, {}), *things, project=project)


@pytest.mark.parametrize("table", DERIVED)
def test_a_source_cannot_take_a_derived_table(table: str) -> None:
    """The project that owns the table can."""
    _apply("shop", *SHOP)
    with pytest.raises(Conflict, match=f"{table} belongs to another project"):
        _apply("bob", source("taken", table))
    _apply("shop", source("own", table))


@pytest.mark.parametrize("table", DERIVED)
def test_a_derived_table_cannot_reuse_a_source_table(table: str) -> None:
    """The project that came first can still apply its source."""
    _apply("bob", source("first", table))
    with pytest.raises(
        Conflict, match=f"(dead-letter|log) table {table} belongs to another project"
    ):
        _apply("shop", *SHOP)
    _apply("bob", source("first", table, description="changed"))


@pytest.mark.parametrize("table", ["lake.orders", *DERIVED[:2]])
def test_batch_predictions_keep_their_table(table: str) -> None:
    """It cannot become another project's source, dead letters or prediction log."""
    _apply("bob")
    lake, rows = open_platform().lake(), pa.table({"prediction": [0.5]})
    lake.create(TableSpec(table, rows.schema))
    lake.append(table, rows, summary={TABLE_PROJECT_KEY: "bob"})
    with pytest.raises(Conflict, match="belongs to another project"):
        _apply("shop", *SHOP)
    _apply("bob", source("scores", table))
