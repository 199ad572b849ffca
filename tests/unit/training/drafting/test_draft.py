"""Projects for a user's own tables: what is predicted, from what, and what would tell too much."""

from __future__ import annotations

import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.csv as csv
import pytest

from tests.conftest import Tondo
from tests.support.findings.texts import finding_texts
from tondo import open as open_store
from tondo.app.projects.starter.service.from_tables import create_from_tables
from tondo.features.reading.format import Format

START = datetime(2026, 1, 1, tzinfo=UTC)
RANDOM = np.random.default_rng(5)


def days(values: Any) -> list[datetime]:
    """Times so many days after the start."""
    return [START + timedelta(days=float(value)) for value in values]


def orders(folder: Path) -> None:
    """Orders that may be returned, with customers and their visits."""
    customer, ordered = RANDOM.integers(0, 40, 800), np.sort(RANDOM.uniform(0, 200, 800))
    returned = RANDOM.random(800) < 0.3
    csv.write_csv(pa.table({
        "order_id": [f"o{number}" for number in range(800)],
        "customer_id": [f"c{number}" for number in customer],
        "amount": RANDOM.gamma(2.0, 20.0, 800).round(2),
        "ordered_at": days(ordered),
        "refund": pa.array(RANDOM.gamma(2.0, 20.0, 800), mask=~returned),
        "returned": returned,
    }), folder / "orders.csv")  # fmt: skip
    csv.write_csv(pa.table({
        "id": [f"c{number}" for number in range(40)], "country": RANDOM.choice(["DE", "FR"], 40),
    }), folder / "customers.csv")  # fmt: skip
    csv.write_csv(pa.table({
        "customer_id": [f"c{number}" for number in RANDOM.integers(0, 40, 2_000)],
        "visited_at": days(RANDOM.uniform(0, 200, 2_000)),
        "minutes": RANDOM.integers(1, 30, 2_000),
    }), folder / "visits.csv")  # fmt: skip


def sales(folder: Path) -> None:
    """Daily sales of several items in several shops."""
    rows = [(day, shop, item) for day in range(120) for shop in "ABC" for item in (1, 2)]
    day, shop, item = zip(*rows, strict=True)
    csv.write_csv(pa.table({
        "day": [moment.date() for moment in days(day)], "shop": shop, "item": item,
        "sold": RANDOM.poisson(20, len(rows)), "price": RANDOM.gamma(2.0, 2.0, len(rows)),
    }), folder / "sales.csv")  # fmt: skip


def flowers(folder: Path) -> None:
    """A table without times or ids, as pandas writes it."""
    kind = np.arange(200) * 7 % 3
    columns = {"": range(200), "Petal Length (cm)": kind + RANDOM.uniform(0, 0.9, 200).round(3),
               "Kind": np.array(["a", "b", "c"])[kind]}  # fmt: skip
    csv.write_csv(pa.table(columns), folder / "flowers.csv")


def test_files_may_be_named_as_a_shell_expands_them(tondo: Tondo, tmp_path: Path) -> None:
    """``--data *.csv`` is the same as the option for each file. Without it, they are refused."""
    orders(tmp_path)
    files = sorted(tmp_path.glob("*.csv"))
    repeated = [word for file in files for word in ("--data", file)]
    for name, words in {"one": ["--data", *files], "two": repeated}.items():
        assert tondo("init", tmp_path / name, *words, "--predict", "returned").code == 0
    one, two = ((tmp_path / name / "definitions.py").read_text() for name in ("one", "two"))
    assert one == two
    refused = tondo("init", tmp_path / "three", *files)
    assert (refused.code, (tmp_path / "three").exists()) == (2, False)
    assert "Pass your files with --data." in refused.err


@pytest.mark.thorough
def test_related_tables_become_features(tondo: Tondo, tmp_path: Path) -> None:
    """By keys with the same values; a refund is not known when an order is placed."""
    orders(tmp_path)
    done = tondo("init", tmp_path / "shop", "--data", tmp_path, "--predict", "returned")
    assert done.code == 0, done.err
    assert "Leaks:   left out refund (--keep)" in done.err
    assert "Requests supply amount." in (tmp_path / "shop" / "init-report.txt").read_text()
    text = (tmp_path / "shop" / "definitions.py").read_text()
    assert '"country": f.last(f.col("country"))' in text
    assert "customer_orders = f.FeatureView" in text
    assert "customer_visits = f.FeatureView" in text
    check(tondo, tmp_path / "shop")


@pytest.mark.thorough
def test_a_forecast_reads_what_was_known_before(tondo: Tondo, tmp_path: Path) -> None:
    """Of each series, which here has two keys; values of the same row are not known yet."""
    sales(tmp_path)
    options = ("--data", tmp_path / "sales.csv", "--predict", "sold", "--ahead", "7d")
    assert tondo("init", tmp_path / "plan", *options).code == 0
    text = (tmp_path / "plan" / "definitions.py").read_text()
    assert 'f.Entity("shop_item", key=("shop", "item"), type=(str, int))' in text
    assert "f.Horizon(f.days(7), step=f.days(1))" in text
    assert '"price": f.col("price")' not in text
    check(tondo, tmp_path / "plan")


@pytest.mark.thorough
def test_a_plain_table_is_split_at_random(tondo: Tondo, tmp_path: Path) -> None:
    """Its names become those of features, and its only input stays, with a note."""
    flowers(tmp_path)
    done = tondo("init", tmp_path / "f", "--data", tmp_path / "flowers.csv", "--predict", "kind")
    assert done.code == 0, done.err
    model = (tmp_path / "f" / "models" / "kind" / "model.py").read_text()
    assert 'RandomSplit(by="petal_length_cm"' in model
    assert 'answer="classes"' in model
    assert "petal_length_cm determines kind" in " ".join((done.out + done.err).split())
    check(tondo, tmp_path / "f")


def check(tondo: Tondo, project: Path) -> None:
    """The project applies, its test passes, and its code is as we would write it."""
    assert tondo("apply", project, "--yes").code == 0
    for command in (
        ("-m", "pytest", "-q"),
        ("-m", "ruff", "format", "--check", "--line-length", "100", "."),
    ):
        done = subprocess.run(
            [sys.executable, *command], cwd=project, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("options", "what"),
    [
        (("--predict", "return"), "Did you mean returned"),
        (("--predict", "order_id"), "800 distinct strings"),
        ((), "--predict COLUMN: "),
        (("--predict", "country", "--ahead", "1d"), "customers has no event time"),
    ],
)
def test_what_cannot_be_decided_is_asked_for(
    tondo: Tondo, tmp_path: Path, options: tuple[str, ...], what: str
) -> None:
    """Nothing is written then."""
    orders(tmp_path)
    done = tondo("init", tmp_path / "shop", "--data", tmp_path, *options)
    assert (done.code != 0, what in done.err) == (True, True), done.err
    assert not (tmp_path / "shop").exists()


def test_training_names_an_id_that_grows_with_the_outcome(tmp_path: Path) -> None:
    """``init`` leaves it out; if someone adds it again, the run and its page have the evidence."""
    number = np.arange(1_000)
    rows = {"row": RANDOM.permutation(number) / 7, "number": number}
    rows["lost"] = number + RANDOM.normal(0, 200, 1_000) > 500
    csv.write_csv(pa.table(rows), tmp_path / "cases.csv")
    project = tmp_path / "shop"
    decided = create_from_tables(project, "shop", [tmp_path / "cases.csv"], "lost", format=Format())
    assert "Left out: number" in "".join(decided)
    file = project / "definitions.py"
    text = file.read_text().replace("request={", 'request={"number": int,')
    file.write_text(text.replace("features={", 'features={"number": f.col("number"),'))
    store = open_store()
    store.apply(project)
    store.ingest("cases", tmp_path / "cases.csv")
    done = store.train("shop.lost", local=True, rounds=5)
    assert "number looks like a unique ID" in "".join(finding_texts(done))
    assert "number looks like a unique ID" in Path(done["page"]).read_text()
