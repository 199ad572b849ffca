"""Joins report stored rows that contradict each other, and loads the files that they leave out."""

from __future__ import annotations

from collections import Counter
from datetime import UTC, datetime
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.conftest import Tondo
from tondo.features import Source
from tondo.features.offline.checks.stored_review import count_unmatched_before_images

DEFINITIONS = """
import tondo.features as f

shopper = f.Entity("shopper", key="who")
sales = f.Source(
    "sales", event_time="at", {},
    schema={{"id": str, "who": str, "net": float, "old": bool, "at": "time"}},
)
total = f.sum(f.col("net"))
spent = f.FeatureView("spent", entity=shopper, source=sales, features={{"sum": total}})
"""
LAKE = 'table="lake.sales"'


def apply(tondo: Tondo, folder: Path, options: str) -> None:
    """Applies a source with these options."""
    (folder / "p").mkdir(exist_ok=True)
    (folder / "p/definitions.py").write_text(DEFINITIONS.format(options))
    assert tondo("apply", folder / "p", "--yes").code == 0


def write(path: Path, id: str, net: float, old: bool = False) -> Path:
    """Writes a file with one sale."""
    path.parent.mkdir(parents=True, exist_ok=True)
    row = {"id": id, "who": "ann", "net": net, "old": old, "at": datetime(2024, 5, 1, tzinfo=UTC)}
    pq.write_table(pa.Table.from_pylist([row]), path)
    return path


def remarks(tondo: Tondo, folder: Path) -> list[str]:
    """What a join and a materialization say."""
    spine = folder / "spine.csv"
    spine.write_text("who,event_time\nann,2024-06-01T00:00:00Z\n")
    join = ("join", "--spine", spine, "--features", "spent:sum", "--out", folder / "out.csv")
    runs = [tondo("features", *join), tondo("features", "materialize", "spent")]
    assert [run.code for run in runs] == [0, 0]
    return [run.err for run in runs]


@pytest.mark.sampled
@pytest.mark.parametrize("net", [20.0, 50.0])
@pytest.mark.parametrize("is_outside", [False, True])
def test_rows_with_one_id_are_reported_if_they_differ(
    tondo: Tondo, tmp_path: Path, net: float, is_outside: bool
) -> None:
    """No load saw the conflict: the table is outside, or the id was declared afterwards."""
    files = [
        write(tmp_path / "d/a.parquet", "o1", 50.0),
        write(tmp_path / "d/b.parquet", "o1", net),
    ]
    if not is_outside:
        apply(tondo, tmp_path, LAKE)
        for file in files:
            tondo("features", "ingest", "sales", file, "--again", "--allow-duplicates")
    table = f"at=f.Parquet({str(tmp_path / 'd')!r})" if is_outside else LAKE
    apply(tondo, tmp_path, f'{table}, event_id="id"')
    for text in remarks(tondo, tmp_path):
        assert ("same id that differ in net (1 id)" in text) == (net != 50)


@pytest.mark.parametrize("net", [10.0, 99.0])
def test_a_before_image_without_its_row_is_reported(
    tondo: Tondo, tmp_path: Path, net: float
) -> None:
    """The load says so, and so does everything that reads the table."""
    apply(tondo, tmp_path, f'{LAKE}, event_id="id", before_image="old"')
    tondo("features", "ingest", "sales", write(tmp_path / "a.parquet", "1", 10.0))
    load = tondo("features", "ingest", "sales", write(tmp_path / "b.parquet", "2", net, old=True))
    for text in (load.err, *remarks(tondo, tmp_path)):
        assert ("1 row with old = true but no earlier row" in text) == (net != 10)


@given(st.lists(st.tuples(st.integers(0, 4), st.booleans(), st.sampled_from("abc")), max_size=12))
def test_unmatched_before_images_are_counted(changes: list[tuple[int, bool, str]]) -> None:
    """The reference replays the changes in order. Every row is delivered twice."""
    stock, expected = Counter[str](), 0
    for _, is_image, who in sorted(changes):
        expected += is_image and not stock[who]
        stock[who] = max(0, stock[who] + (-1 if is_image else 1))
    schema = {"id": int, "who": str, "old": bool, "at": "time"}
    source = Source(
        "s", table="lake.s", event_time="at", event_id="id", before_image="old", schema=schema
    )
    pieces = [
        pa.table({"id": [id], "who": [who], "old": [old], "at": [datetime.fromtimestamp(at, UTC)]})
        for id, (at, old, who) in enumerate(changes)
    ]
    assert count_unmatched_before_images(lambda _: pieces * 2, source, ["who"], ["who"]) == expected


def test_a_folder_load_names_what_it_leaves_out(tondo: Tondo, tmp_path: Path) -> None:
    """Hidden files and folders, links to folders and broken links."""
    apply(tondo, tmp_path, LAKE)
    for name in (
        "d/a.parquet",
        "d/_b.parquet",
        "d/x/.c.parquet",
        "d/_tmp/e.parquet",
        "f/g.parquet",
    ):
        write(tmp_path / name, name, 1.0)
    (tmp_path / "d/linked").symlink_to(tmp_path / "f")
    (tmp_path / "d/gone.parquet").symlink_to(tmp_path / "nowhere")
    text = tondo("features", "ingest", "sales", tmp_path / "d").err
    for name in ("_b.parquet", "x/.c.parquet", "_tmp/", "linked/", "gone.parquet"):
        assert name in text


@pytest.mark.thorough
@pytest.mark.usefixtures("no_plots")
def test_training_and_batch_predictions_report_conflicting_rows(
    tondo: Tondo, tmp_path: Path
) -> None:
    """After they are loaded, the template's returns get an id that many of them share."""
    shop = tmp_path / "shop"
    tondo("init", shop)
    tondo("apply", shop, "--yes")
    for source in ("orders", "returns"):
        tondo("features", "ingest", source, shop / f"data/{source}.csv")
    definitions = shop / "definitions.py"
    old, new = (f'"returned_at",\n    event_id="{name}"' for name in ("order_id", "customer_id"))
    definitions.write_text(definitions.read_text().replace(old, new))
    tondo("apply", shop, "--yes")
    rows = ("--spine", shop / "data/orders.csv", "--time", "ordered_at")
    for command in (
        ("train", "shop.returns"),
        ("models", "predict", "shop.returns:1", *rows, "--out", tmp_path / "scores.parquet"),
    ):
        run = tondo(*command)
        assert "same customer_id that differ in returned_at" in run.out + run.err
