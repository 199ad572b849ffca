"""``tondo models import``: a damaged file changes nothing."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.csv as csv
import pyarrow.parquet as pq
import pytest
import xgboost

from tests.support.app.model_import import MODEL, payments
from tests.support.findings.texts import finding_texts
from tests.support.training.generated_models import Case, draw_rows
from tests.support.training.hostile_models import hostile_boosters, written
from tests.support.training.learnable_flights import START
from tests.support.training.model_checks import (
    check_answers,
    labeled_rows,
    table_of,
    written_project,
)
from tests.unit.conftest import create_table, times
from tondo.app.installation.compose import open_platform
from tondo.training.scoring.scores import auc

pytestmark = pytest.mark.usefixtures("no_plots")

TEST = range(320, 400)
"""The payments of the model's test period, the last fifth."""


def worth_of_the_step() -> float | None:
    """By plain loops, what it is worth to say "large" where the card's last three hours were."""
    amounts = payments().column("amount").to_numpy()
    means = [np.mean([amounts[j] for j in range(i - 36, i) if j % 3 == i % 3]) for i in TEST]
    return auc((amounts[TEST] > 10).astype(float), (np.array(means) > 10).astype(float))


def compared_only_if_it_has_not_seen_the_tests(tondo: Any, file: Path) -> None:
    """Nobody here knows from which rows the file learned, unless its importer says."""
    for until, promoted in (
        ((), False),
        (("--learned-until", START + 2**40), False),
        (
            ("--learned-until", START),
            True,
        ),
    ):
        ran = tondo("models", "import", "shop.fraud", file, "--promote", *until, "-o", "json")
        assert ran.data["promoted"] == promoted, ran.data["why"]
        assert ("theirs.json may have been trained" in ran.data["why"]) == (not promoted)
        page = Path(ran.data["page"]).read_text()
        assert "was not trained on" not in page.partition("</header>")[0]
        assert ("as declared at import" in page) == bool(until)


LIST = '"last_3": last(col("amount"), k=3), '


@pytest.mark.parametrize(
    ("feature", "names", "order"),
    [
        (LIST, None, [0, 1]),
        (LIST, ["spending__count_3h", "spending__mean_3h"], [1, 0]),
    ],
)
@pytest.mark.thorough
def test_a_model_from_elsewhere_becomes_a_version_that_predicts(
    tondo: Any, shop: Path, tmp_path: Path, feature: str, names: list[str] | None, order: list[int]
) -> None:
    """An imported file is measured, registered and promoted, and then scores a file of rows.

    A list of the service is no input of a file that was trained without it. If the file names its
    columns, their order does not matter.
    """
    definitions = (shop / "definitions.py").read_text().replace("hours, mean", "hours, last, mean")
    definitions = definitions.replace('features={"mean', f'features={{{feature}"mean')
    (shop / "definitions.py").write_text(definitions)
    (shop / "models" / "fraud" / "model.py").write_text(MODEL)
    assert tondo("apply", shop, "--yes").code == 0
    create_table(open_platform().lake(), "lake.payments", payments())
    matrix = np.random.default_rng(0).uniform(0, 20, (300, 2))
    rows = xgboost.DMatrix(matrix[:, order], label=matrix[:, 0] > 10, feature_names=names)
    booster = xgboost.train({"objective": "binary:logistic", "nthread": 1}, rows, 5)
    file = tmp_path / "theirs.json"
    booster.save_model(file)
    ran = tondo("models", "import", "shop.fraud", file, "--promote", "-o", "json")
    assert ran.code == 0, ran.err
    assert (ran.data["version"], ran.data["promoted"]) == (1, True)
    assert ran.data["value"] == pytest.approx(worth_of_the_step())
    (remark,) = [text for text in finding_texts(ran.data) if "--learned-until" in text]
    assert remark.startswith("theirs.json may have been trained on the test rows")
    pq.write_table(payments().slice(300), tmp_path / "rows.parquet")
    out = tmp_path / "out.parquet"
    asked = ("--spine", tmp_path / "rows.parquet", "--time", "paid_at", "--out", out)
    assert tondo("models", "predict", "shop.fraud@champion", *asked).code == 0
    found = pq.read_table(out)
    assert found.column("model_version").to_pylist() == [1] * 100
    clock_times = payments()["paid_at"][300:].cast(pa.timestamp("us")).cast(pa.string())
    csv.write_csv(payments()[300:].set_column(2, "paid_at", clock_times), tmp_path / "rows.csv")
    out = tmp_path / "csv.parquet"
    asked = ("--spine", tmp_path / "rows.csv", "--time", "paid_at", "--out", out)
    assert "--times" in tondo("models", "predict", "shop.fraud@champion", *asked).err
    assert tondo("models", "predict", "shop.fraud@champion", *asked, "--times", "UTC").code == 0
    assert pq.read_table(out)["prediction"].equals(found["prediction"])
    is_large = [score > 0.5 for score in found.column("prediction").to_pylist()]
    assert is_large == [card == "c2" for card in found.column("card").to_pylist()]
    if names:
        compared_only_if_it_has_not_seen_the_tests(tondo, file)


def test_a_file_with_other_columns_changes_nothing(tondo: Any, shop: Path, tmp_path: Path) -> None:
    """As many columns are not the same columns: both sides are listed, and what each lacks."""
    names = ["spending__mean_3h", "spending__mean_9h"]
    rows = xgboost.DMatrix(np.eye(4, 2), label=[0, 1, 0, 1], feature_names=names)
    xgboost.train({"nthread": 1}, rows, 1).save_model(tmp_path / "theirs.ubj")
    ran = tondo("models", "import", "shop.fraud", tmp_path / "theirs.ubj", "--project", shop)
    assert ran.err.splitlines()[0] == (
        "Error: the file has spending__mean_3h, spending__mean_9h, but the family has "
        "spending__mean_3h, spending__count_3h; the family lacks spending__mean_9h; "
        "the file lacks spending__count_3h"
    )
    assert (ran.code, tondo("models", "list", "-o", "json").out) == (1, "[]\n")


def test_a_hostile_file_is_one_clear_error(tondo: Any, shop: Path, tmp_path: Path) -> None:
    """The command fails with a reason and a hint, in a process that lives on; Gallery is empty."""
    before = os.getpid()
    hostile = next(found for found in hostile_boosters() if found[0] == "json-cycle")
    file = written(tmp_path, *hostile)
    ran = tondo("models", "import", "shop.fraud", str(file), "--project", str(shop))
    assert (ran.code, ran.out) == (1, "")
    error, hint = ran.err.splitlines()
    assert error.startswith(f"Error: {file.name} was rejected: ")
    assert hint.startswith("Hint: ")
    assert os.getpid() == before
    assert tondo("models", "list", "-o", "json").out == "[]\n"


@pytest.mark.thorough
def test_the_order_of_numbered_classes_is_an_option(tondo: Any, tmp_path: Path) -> None:
    """A file whose codes are not in sorted order is refused, and then imported with the hint."""
    rows, order = draw_rows(0, is_family=True), ["mid", "high", "low"]
    codes = (rows["items"].to_numpy(int) // 3 + 2) % 3
    rows["y"] = np.array(order)[codes]
    model = xgboost.XGBClassifier(n_estimators=3, n_jobs=1).fit(rows[["items"]].astype(int), codes)
    case = Case([], ["items"], rows, "classes", file=tmp_path / "model.ubj")
    model.save_model(case.file)
    scores = model.predict_proba(rows[["items"]].astype(int))
    expected = [dict(zip(order, row, strict=True)) for row in scores.tolist()]
    project = written_project(case, tmp_path / "p")
    pq.write_table(labeled_rows(case), tmp_path / "rows.parquet")
    assert tondo("apply", project, "--yes").code == 0
    assert tondo("features", "ingest", "rows", tmp_path / "rows.parquet").code == 0
    command = "models", "import", "p.m", case.file, "--project", project
    assert "--classes" in tondo(*command).err
    assert tondo(*command, "--classes", ",".join(order)).code == 0
    spine = table_of(rows, case.fields).append_column("event_time", times([START] * len(rows)))
    pq.write_table(spine, tmp_path / "spine.parquet")
    files = "--spine", tmp_path / "spine.parquet", "--out", tmp_path / "out.parquet"
    assert tondo("models", "predict", "p.m:1", *files).code == 0
    check_answers(pq.read_table(tmp_path / "out.parquet")["prediction"].to_pylist(), expected, rows)
