"""A run returns what its trainer and steps logged, and records only what is true of it."""

from __future__ import annotations

import json
import re
import subprocess
import sys

import numpy as np
import pytest
from sklearn.metrics import log_loss

from tests.support.app.promotion_lab import FAMILY, TEST_START, Lab
from tests.support.training.learnable_flights import flights_model, flights_plan, write_flights
from tondo.app.errors import BadInput, TondoError
from tondo.app.models.runs.service.curve_report import write_curve_report
from tondo.training.curves import CurveLog, read_curves
from tondo.training.dataset import TrainingFrame, make_dataset
from tondo.training.definition.recorded_settings import recorded_settings, with_recorded_settings

STEPS = """
from dataclasses import replace
from tondo.training import steps

def prepare(context):
    context.log(0, rows=7)
    return steps.prepare(context)

def train(context, dataset):
    for epoch in (1, 2):
        context.log(epoch, loss=1 / epoch, step=float("nan"))
    if context.model.seed:
        raise ValueError("diverged")
    return steps.train(context, dataset)

MODEL = replace(MODEL, prepare=prepare, train=train)
"""
OWN_STEP = """
from dataclasses import replace

class Sum:
    def predict(self, rows):
        return (rows.sum(axis=1) > 0) * 0.8 + 0.1

MODEL = replace(MODEL, early_stopping=20, train=lambda context, data: custom_model(Sum, data))
"""


def lab_with(folder, code, **files):
    lab = Lab(folder, **files)
    file = lab.project / "models/m/model.py"
    file.write_text(file.read_text() + code)
    return lab


@pytest.mark.thorough
@pytest.mark.parametrize("options", ["", 'step_resources={"train": Resources()}'])
def test_curves_survive_another_process_the_cache_and_a_failure(tmp_path, options):
    lab = lab_with(tmp_path, STEPS, options=options)
    first, second = lab.train(), lab.train()
    assert {"prepare", "train"} <= {*second["cached"]}
    assert first["curves"] == second["curves"]
    frame = second.curves()
    assert (frame["rows"].dropna().to_dict(), [*frame.index]) == ({0: 7}, [0, 1, 2])
    assert frame["loss"].dropna().to_dict() == {1: 1.0, 2: 0.5}
    assert frame["step"].isna().all()
    rows = lab.rows[lab.rows.ts.between("2026-02-10T00:00Z", TEST_START)]
    scores = lab.store.predict_rows("p.m:2", rows, time="ts")["prediction"]
    assert frame["logloss"][2] == pytest.approx(log_loss(rows.bad, scores), rel=1e-5)
    with pytest.raises(TondoError, match="diverged"):
        lab.train(seed=1)
    (failed,) = (run["run"] for run in lab.store.runs() if run["phase"] == "Failed")
    assert [*lab.store.curves(failed)] == ["rows", "loss", "step"]


@pytest.mark.thorough
def test_runs_are_drawn_in_one_chart(tmp_path, monkeypatch):
    lab = Lab(tmp_path)
    runs, page = [lab.train(rounds=rounds) for rounds in (3, 5)], tmp_path / "curves.html"
    monkeypatch.setenv("TONDO_HOME", str(tmp_path / "home"))
    command = ["runs", "compare", "p.m:1", "p.m:2", "--out", page]
    subprocess.run([sys.executable, "-m", "tondo.app", *command], check=True)
    chart = next(each for each in page.read_text().split("<figure>") if "<h3>logloss</h3>" in each)
    lines = re.findall(r'<path class="run color-(\d)" d="([^"]*)"', chart)
    assert [(color, path.count("L") + 1) for color, path in lines] == [("0", 3), ("1", 5)]
    assert ">p.m:2</span>" in chart
    assert lab.store.compare_curves(*runs, out=tmp_path / "b.html").read_text() == page.read_text()
    assert (
        "| p.m:2 | logloss | 5 |"
        in lab.store.compare_curves(*runs, out=tmp_path / "b.md").read_text()
    )


def test_a_long_curve_keeps_its_spike_and_no_curve_is_an_error(tmp_path):
    run = {"run": "r", "model": "p.m", "version": None}
    points = [(step, 100.0 * (step == 54_321)) for step in range(100_000)]
    page = write_curve_report(tmp_path / "a.html", [run | {"curves": {"<b>": points}}]).read_text()
    heights = re.findall(r"[ML][\d.]+ ([\d.]+)", page)
    assert len(heights) <= 1_002
    assert len({*heights}) == 2
    assert "<b>" not in page
    with pytest.raises(BadInput, match="none of these runs has a curve"):
        write_curve_report(tmp_path / "a.html", [run])


def test_only_single_numbers_are_logged():
    log = CurveLog()
    log.add(np.int64(2), {"loss": np.array([0.5])})
    log.add(1.5, {"loss": np.inf})
    assert log.data() == {"loss": [(1.5, None), (2, 0.5)]}
    for step, value in [("1", 1), (np.nan, 1), (1, "low"), (1, np.ones(2)), (1, [1])]:
        with pytest.raises(BadInput, match=r"context\.log"):
            log.add(step, {"loss": value})


def test_an_earlier_release_has_its_trainers_curve(tmp_path):
    (tmp_path / "report.json").write_text(json.dumps({"training": {"curve": {"a": [0.5, None]}}}))
    assert read_curves(tmp_path) == {"a": [(1, 0.5), (2, None)]}


@pytest.mark.thorough
def test_a_step_of_ones_own_records_its_time_and_no_settings_of_a_trainer(tmp_path):
    lab = lab_with(tmp_path, OWN_STEP)
    first, second = (lab.train(rounds=300) for _ in range(2))
    assert {*first["parameters"]} == {"max_depth", "train_until", "validate_until", "test_until"}
    assert "train" in second["cached"]
    assert first["trainingSeconds"] == second["trainingSeconds"] > 0
    with pytest.raises(BadInput, match="that version is what a train step returned"):
        lab.train(start_from=1)


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, {"objective", "seed"}),
        ({"framework": "torch"}, {"seed"}),
        ({"module": dict}, {"seed"}),
        ({"train": print}, set()),
        ({"train": print, "seed": 4}, {"seed"}),
        ({"train": print, "parameters": {"objective": "binary:logistic"}}, {"objective"}),
    ],
)
def test_recorded_settings_are_true_and_enough_for_a_rebuild(changes, expected):
    model = flights_model(**changes)
    recorded = recorded_settings(model)
    assert recorded.keys() & {"objective", "seed"} == expected
    restored = with_recorded_settings(model.with_settings({"seed": 9, "start_from": 2}), recorded)
    assert (restored.settings(), restored.start_from) == (model.settings(), "")


@pytest.mark.thorough
def test_an_import_ignores_the_familys_network_and_parent(tmp_path):
    import xgboost

    options = "module=lambda inputs, max_depth: None, loss=lambda outputs, labels: 0, "
    options += 'encodings={"r:a": Bytes(4)}, start_from="@champion"'
    lab = Lab(tmp_path, options=options)
    rows = lab.rows[lab.rows.ts < TEST_START]
    data = xgboost.DMatrix(rows[["a", "b", "c"]].to_numpy(), rows.bad)
    xgboost.train({"objective": "binary:logistic"}, data, 5).save_model(tmp_path / "m.ubj")
    result = lab.store.import_model(FAMILY, tmp_path / "m.ubj")
    assert result["value"] == pytest.approx(lab.auc(1))
    assert result["parameters"].keys().isdisjoint({"objective", "rounds", "start_from"})


def test_a_split_instead_of_its_name_gets_a_short_error(tmp_path):
    frame = TrainingFrame(flights_plan(), (write_flights(tmp_path / "rows", 1_000),), {})
    dataset = make_dataset(flights_model(1_000), frame)
    with pytest.raises(BadInput, match=r'not a Split\nHint: Write dataset.frame\("test"\)\.$'):
        dataset.frame(dataset.test)
    with pytest.raises(BadInput, match=r"no split 'validation'\n.*validate"):
        dataset.frame("validation")
