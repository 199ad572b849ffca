"""prepare.py checks that later files are like those that ``init`` saw."""

import re
import runpy
from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from tests.support.training.drafting.doubts import make_orders, run_init
from tondo.app.projects.starter.service.from_tables import create_from_tables
from tondo.features.reading.file_order import build_file_sort_key
from tondo.features.reading.format import Format


def draft(folder, key="line_id", seed=0):
    """Drafts a project whose order lines are added up, and returns the lines."""
    random = np.random.default_rng(seed)
    lines = pd.DataFrame({"order_id": np.repeat(range(600), random.integers(1, 4, 600))})
    lines["price"] = random.gamma(2, 900, len(lines)).round(2)
    lines["grade"] = random.choice(["A", "B"], len(lines))
    keys = {"line_id": lines.index + 5_000, "line_no": lines.groupby("order_id").cumcount()}
    if key:
        lines[key] = keys[key]
    run_init(folder, orders=make_orders().assign(order_id=range(600)), lines=lines)
    (folder / "p/raw/lines").mkdir()
    return lines


def prepare(folder):
    """The script's summary of the lines, by order."""
    tables = runpy.run_path(folder / "p/prepare.py")["prepare"](folder / "p/raw")
    return tables["lines_summary"].to_pandas().set_index("order_id").sort_index()


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("key", ["line_id", "line_no", ""])
def test_overlapping_files_stop_the_script_and_both_hints_work(tmp_path, key, seed):
    """The sums equal those of pandas, with the last row of each key or with all rows."""
    lines = draft(tmp_path, key, seed)
    parts = [lines]
    for number in (9, 11):
        part = lines.sample(200, random_state=seed + number)
        parts.append(part.assign(price=part.price + number * bool(key)))
        parts[-1].to_csv(tmp_path / f"p/raw/lines/export_{number}.csv", index=False)
    with pytest.raises(SystemExit, match="400 of the rows of lines") as stop:
        prepare(tmp_path)
    script, rows = tmp_path / "p/prepare.py", pd.concat(parts)
    text = script.read_text()
    for hint, place, expected in (
        (r"same=\[.*?\]", "added_up_by=[", rows[~rows.index.duplicated(keep="last")]),
        (r"expected=\d+", "columns=[", rows),
    ):
        script.write_text(text.replace(place, f"{re.search(hint, str(stop.value))[0]}, {place}", 1))
        sums = expected.groupby("order_id").price.sum()
        np.testing.assert_allclose(prepare(tmp_path).price_sum, sums)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("change", "warning"),
    [
        ({}, ""),
        ({"grade": "C"}, "lines.grade has new values, such as ['C']"),
        ({"price": lambda rows: rows.price * 100}, "price is typically"),
        ({"price": None}, "new.csv: columns with only null values: price"),
        ({"price": np.inf}, "200 infinite values"),
        ({"order_id": None}, "200 of the rows of lines have no valid order_id"),
        ({"order_id": range(200)}, "repeat 200 values of order_id"),
        ({"rebate": 1}, "ignored columns: rebate"),
    ],
)
def test_a_file_that_differs_gets_a_warning(tmp_path, capsys, change, warning):
    """An ordinary one gets none."""
    later = draft(tmp_path)[:200].assign(order_id=range(600, 800), line_id=range(200))
    later.assign(**change).to_csv(tmp_path / "p/raw/lines/new.csv", index=False)
    prepare(tmp_path)
    output = capsys.readouterr().err
    assert warning in output if warning else not output


@pytest.mark.parametrize("form", ["%Y-%m", "x_%b_%Y", "%B %Y", "%-m_%Y", "%Y/%-m", "%Y%m%d"])
def test_files_are_sorted_by_their_dates(form):
    """Alphabetical order would let October replace December."""
    months = pd.date_range("2024-05", periods=30, freq="MS")
    paths = [Path(f"{name}.csv") for name in months.strftime(form)]
    assert sorted(set(paths), key=build_file_sort_key(paths)) == paths


@pytest.mark.parametrize("form", ["%d-%m-%Y", "x_%-d.%-m.%Y", "%m-%d-%Y", "%d%m%Y", "%Y%m%d_%H%M"])
def test_the_names_together_show_the_order_of_day_and_month(form):
    """Nor is the time 20:15 a year."""
    days = pd.date_range("2024-05-01 20:15", periods=90, freq="125h")
    paths = [Path(f"{name}.csv") for name in days.strftime(form)]
    assert sorted(set(paths), key=build_file_sort_key(paths)) == paths


def test_an_offset_in_a_file_name_is_not_a_year():
    """Otherwise part_2000 would be the last."""
    paths = [Path(f"part_{offset}.csv") for offset in range(0, 20_000, 500)]
    assert sorted(set(paths), key=build_file_sort_key(paths)) == paths


def test_an_export_without_rows_stops_the_script(tmp_path):
    """It would replace the prepared table with an empty one."""
    draft(tmp_path)[:0].to_parquet(tmp_path / "p/raw/lines.parquet", index=False)
    with pytest.raises(SystemExit, match="lines have no rows"):
        prepare(tmp_path)


def test_another_mark_is_not_taken_for_yes(tmp_path):
    """Not even if it is the only mark of a later export."""
    make_orders().assign(returned=["x", None] * 300).to_csv(file := tmp_path / "t.csv", index=False)
    create_from_tables(tmp_path / "p", "p", [file], "returned", format=Format(), blank_is_no=True)
    run, raw = runpy.run_path(tmp_path / "p/prepare.py")["prepare"], tmp_path / "p/raw"
    assert run(raw)["t"]["returned"].to_pylist() == [True, False] * 300
    make_orders().assign(returned="no").to_csv(raw / "t.csv", index=False)
    with pytest.raises(SystemExit, match="returned has 'no'"):
        run(raw)
