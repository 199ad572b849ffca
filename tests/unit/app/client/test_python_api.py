"""``tondo.open()`` does what the commands do, on tables in memory."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import duckdb
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.csv as csv
import pytest

import tondo
from tests.support.findings.texts import finding_texts
from tests.support.paths import ROOT
from tondo.features import BadInput, NotFound
from tondo.training import load_training_set

TOUR = ROOT / "docs" / "guides" / "features.md"
SEVEN = "2025-03-02T19:00:00Z"
FEATURES = ["spending:orders_24h", "spending:mean_7d", "basket:*"]


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The files of the tour: a project, its orders, and questions."""
    folder = tmp_path_factory.mktemp("shop")
    named = re.findall(r"^```\w+ (\S+)\n(.*?)^```$", TOUR.read_text(), re.MULTILINE | re.DOTALL)
    for name, text in named:
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)
    header = (folder / "orders.csv").read_text().splitlines()[0]
    twice = ["o5,ada,games,60.0,2025-03-02T20:30:00Z,2025-03-02T20:31:00Z"] * 2
    (folder / "today.csv").write_text("\n".join([header, *twice]))
    return folder


@pytest.fixture(scope="module")
def questions(shop: Path) -> pa.Table:
    """Three rows to be answered."""
    return csv.read_csv(shop / "spine.csv")


@pytest.fixture(scope="module")
def store(shop: Path) -> tondo.Store:
    """The tour's shop, with its orders, online as of seven in the evening."""
    made = tondo.open(shop / "home")
    made.apply(shop)
    made.ingest("orders", shop / "orders.csv")
    made.materialize("spending", SEVEN)
    return made


FORMS: dict[str, Any] = {
    "arrow": lambda table: table,
    "batches": lambda table: table.to_reader(),
    "pandas": lambda table: table.to_pandas(),
    "pandas with an index": lambda table: table.to_pandas().set_index(np.array([7, 9, 11])),
    "polars": pl.from_arrow,
    "duckdb": lambda table: duckdb.from_arrow(table),
    "rows": lambda table: table.to_pylist(),
    "columns": lambda table: table.to_pydict(),
}


@pytest.mark.sampled
@pytest.mark.parametrize("form", FORMS)
def test_rows_of_any_kind_are_joined(store: tondo.Store, questions: pa.Table, form: str) -> None:
    """Whatever holds a table, the answer is the same Arrow table, in the order of the rows."""
    joined = store.join(FORMS[form](questions), FEATURES)
    assert joined.column_names[:3] == ["customer_id", "event_time", "amount"]
    assert joined["spending__orders_24h"].to_pylist() == [1, 2, 0]
    assert joined["basket__against_usual"].to_pylist() == [2.0, 2.3076923076923075, None]


def test_the_same_rows_are_ingested_once(store: tondo.Store, shop: Path) -> None:
    """A table in memory is known again, as a file is."""
    orders = csv.read_csv(shop / "today.csv").slice(0, 1)
    first, second = (store.ingest("orders", orders) for _ in range(2))
    assert (first["rows"], second["rows"], second["nothingToDo"]) == (1, 0, True)
    assert first["toMaterialize"] == ["spending"]


DAYS = """
import tondo.features as f
days = f.Source("days", table="lake.days", event_time="at", schema={"who": str, "at": "time"})
"""


def test_a_load_reports_its_warnings(tmp_path: Path, reported) -> None:
    (tmp_path / "definitions.py").write_text(DAYS)
    store = tondo.open(tmp_path / "home")
    store.apply(tmp_path / "definitions.py")
    assert finding_texts(store.ingest("days", [{"who": "ann", "at": "2026-01-01T00:00:00Z"}])) == []
    assert reported == []
    (remark,) = finding_texts(store.ingest("days", [{"who": "ann", "at": "2226-01-01T00:00:00Z"}]))
    assert remark.startswith("rows were sent to the dead-letter table")
    assert [*map(str, reported)] == [remark]


def test_online_values_equal_the_joined_ones(store: tondo.Store) -> None:
    """``get`` takes Python's own values, times and NumPy's numbers included."""
    at = datetime(2025, 3, 2, 19, tzinfo=UTC)
    found = store.get("fraud", {"customer_id": "ada"}, request={"amount": np.float64(100)}, at=at)
    assert found["values"]["spending__orders_24h"] == 2
    assert found["values"]["basket__against_usual"] == 2.3076923076923075


def test_a_training_set_is_kept(store: tondo.Store, questions: pa.Table) -> None:
    """It has its splits, is listed, and opens again from its folder."""
    noon = datetime(2025, 3, 2, 12, tzinfo=UTC)
    made = store.create_set(
        questions, "fraud", splits={"train": (None, noon), "test": (noon, None)}
    )
    assert [made.table(split).num_rows for split in ("train", "test")] == [1, 2]
    assert made.id in [row["id"] for row in store.sets()]
    assert load_training_set(made.folder).digest == made.digest


def test_listings_are_tables(store: tondo.Store) -> None:
    """A listing goes into a frame, and a notebook shows users' text as text."""
    found = store.features("orders_24h")
    assert pl.DataFrame(found)["ref"].to_list() == pd.DataFrame(found)["ref"].to_list()
    found[0]["description"] = "<img src=x onerror=alert(1)>"
    assert "<img" not in found._repr_html_()
    assert "&lt;img" in found._repr_html_()


@pytest.mark.parametrize(
    ("call", "error", "said"),
    [
        (lambda s: s.ingest("order", [{}]), NotFound, "orders"),
        (lambda s: s.ingest("orders", 7), BadInput, "type int as a table"),
        (lambda s: s.get("fraud", {"customer": "ada"}), BadInput, "customer_id"),
        (lambda s: s.get("fraud", {"customer_id": 3}), BadInput, "of type str"),
        (
            lambda s: s.join([{"customer_id": "ada", "amount": 1.0}], "fraud"),
            BadInput,
            "event_time",
        ),
        (lambda s: s.get("fraud", {}, at=datetime(2025, 1, 1)), BadInput, "zone"),  # noqa: DTZ001
    ],
)
def test_bad_input_says_what_to_do(
    store: tondo.Store, call: Any, error: type[Exception], said: str
) -> None:
    """A wrong name or value is refused with the right one, and nothing is left behind."""
    with pytest.raises(error, match=said):
        call(store)
    assert list(Path(str(store._transport.platform.home.root)).glob("scratch-*")) == []
