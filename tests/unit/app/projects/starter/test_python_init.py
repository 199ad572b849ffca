"""``tondo.init`` writes the command's project, and can be repeated."""

from __future__ import annotations

import json
from datetime import timedelta
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import polars as pl
import pytest

import tondo
from tondo.app.client.python_wording import init_options_to_kwargs
from tondo.app.errors import BadInput, Conflict, TondoError
from tondo.app.projects.apply.service.loading.paths import load_paths
from tondo.app.projects.starter.commands.init import init as init_command


@pytest.fixture
def orders() -> pd.DataFrame:
    rng, size = np.random.default_rng(0), 900
    amount = rng.uniform(1, 200, size).round(2)
    seconds = pd.to_timedelta(np.sort(rng.integers(0, 200 * 86_400, size)), "s")
    return pd.DataFrame(
        {
            "Customer ID": pd.array(rng.integers(100, 140, size), "Int64"),
            "ordered_at": pd.Timestamp("2025-01-01") + seconds,
            "amount": amount,
            "country": pd.Categorical(rng.choice(["de", "fr", "it"], size)),
            "returned": rng.logistic(size=size) < amount / 50 - 2,
        }
    )


def read_files(folder: Path) -> dict[str, bytes]:
    files = (file for file in folder.rglob("*") if file.is_file() and ".init" not in file.parts)
    return {str(file.relative_to(folder)): file.read_bytes() for file in files}


def test_the_project_is_that_of_the_command(tmp_path: Path, orders: pd.DataFrame) -> None:
    folder, other = tmp_path / "a/shop", tmp_path / "b/shop"
    draft = tondo.init(folder, {"orders": orders}, predict="returned", label_delay=timedelta(2))
    init_command(other, data=draft.data["orders"], predict="returned", label_delay="2d")
    assert read_files(folder) == read_files(other)
    assert [service.name for service in draft.model.services] == [draft.model.service]
    assert "ordered_at (time=)" in repr(draft)
    assert " --" not in repr(draft) + json.dumps(draft)


@pytest.mark.thorough
def test_repeating_keeps_or_saves_edits(tmp_path: Path, orders: pd.DataFrame) -> None:
    folder, model_name = tmp_path / "shop", "models/returned/model.py"
    tondo.init(folder, orders, predict="returned")
    text = (folder / model_name).read_text().replace("CanvasModel(", "CanvasModel(seed=77,")
    (folder / model_name).write_text(text)
    (folder / "notes.md").write_text("mine")
    before = read_files(folder)
    draft = tondo.init(folder, orders, predict="returned")
    assert (draft["kept"], draft.model.seed) == ([model_name], 77)
    with pytest.raises(TondoError, match="returned"):
        tondo.init(folder, orders, predict="returnd")
    with pytest.raises(BadInput, match="inside the project"):
        tondo.init(folder, draft.data, predict="returned")
    assert read_files(folder) == before

    options = {"data": {"sales": pl.from_pandas(orders)}, "predict": "count", "next": "14d"}
    with pytest.warns(UserWarning, match="your version is in"):
        draft = tondo.init(folder, **options)
    assert Path(draft["backups"][model_name]).read_text() == text
    tondo.init(tmp_path / "new/shop", **options)
    assert read_files(folder) == {**read_files(tmp_path / "new/shop"), "notes.md": b"mine"}
    assert load_paths([folder])[2] == []


@pytest.mark.thorough
@pytest.mark.filterwarnings("ignore::tondo.features.findings.reporting.TondoWarning")
def test_the_objects_train_after_each_repetition(tmp_path: Path, orders: pd.DataFrame) -> None:
    store, loaded_rows = tondo.open(tmp_path / "home"), 0
    for options in (
        {"predict": "returned"},
        {"predict": "returned", "drop": "country"},
        {"predict": "count", "next": "14d"},
    ):
        draft = tondo.init(tmp_path / "shop", {"orders": orders}, **options)
        for name, source in draft.sources.items():
            if loaded_rows:  # other options change the schema
                store.apply(source)
            loaded_rows += store.ingest(source, draft.data[name])["rows"]
        assert store.train(draft.model)["family"] == draft["family"]
    assert loaded_rows == len(orders)


def test_a_folder_with_other_files_is_refused(tmp_path: Path) -> None:
    (tmp_path / "definitions.py").write_text("mine")
    with pytest.raises(Conflict, match="not empty"):
        tondo.init(tmp_path)
    assert read_files(tmp_path) == {"definitions.py": b"mine"}


def test_tables_get_the_given_names(tmp_path: Path, orders: pd.DataFrame) -> None:
    people = pd.DataFrame({"customer_id": range(100, 140), "tier": ["a", "b"] * 20})
    people.to_csv(tmp_path / "export.csv", index=False)
    data = {"rows": orders.set_index("ordered_at"), "customers": tmp_path / "export.csv"}
    draft = tondo.init(tmp_path / "shop", data, predict="returned", drop=orders.columns[3:4])
    names = {name: [file.name for file in files] for name, files in draft.data.items()}
    assert names == {"rows": ["rows.parquet"], "customers": ["customers.csv"]}
    assert "country" not in draft.sources["rows"].columns


def test_without_data_it_writes_a_template(tmp_path: Path) -> None:
    draft = tondo.init(tmp_path / "shop")
    assert (draft["family"], sorted(draft.data)) == ("shop.returns", ["orders", "returns"])


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"predict": "churn"}, 'predict="count", next="30d"'),
        ({"predict": "returned", "ids": "amount"}, "Did you mean id"),
        ({"predict": ["returned"]}, "Pass a string,"),
        ({"data": {}}, "no tables"),
        ({"data": None, "predict": "returned"}, "with data="),
        ({"data": pd.DataFrame({"x": [1]}, pd.to_datetime(["2025-01-01"]))}, "rename_axis"),
    ],
)
def test_mistakes_get_hints_for_python(
    tmp_path: Path, orders: pd.DataFrame, options: dict[str, Any], text: str
) -> None:
    with pytest.raises(BadInput, match=text):
        tondo.init(tmp_path / "shop", **{"data": orders, **options})
    assert not (tmp_path / "shop").exists()


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("add --label-delay 7d.", 'add label_delay="7d".'),
        ("add --time a.day,hour; then", 'add time="a.day,hour"; then'),
        ("--link a.x=none --link 'a.y z=none'.", 'link=["a.x=none", "a.y z=none"].'),
        ("as in --where 'n>0'.", 'as in where="n>0".'),
        ("--id and --keep cannot both", "id= and keep= cannot both"),
        ("(--every, --key)", "(every=, key=)"),
        ("add --keep is_new or --keep to.", 'add keep="is_new" or keep="to".'),
        ("--blank-is-no needs --times UTC.", 'blank_is_no=True needs times="UTC".'),
    ],
)
def test_options_are_worded_as_keywords(text: str, expected: str) -> None:
    assert init_options_to_kwargs(text) == expected
