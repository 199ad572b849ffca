"""Functions and custom steps from a notebook's cells are written into a project."""

import linecache
import sys
from textwrap import dedent
from types import ModuleType

import pytest

import tondo.features as f
from tests.support.app.written_projects import assert_passes_ruff, round_trip
from tests.support.training.learnable_flights import flights_model
from tests.support.training.run import Runner
from tondo.app.projects.apply.service.loading.paths import load_model, load_paths
from tondo.app.projects.apply.service.writing import project_files

FIRST_CELL = """
    from datetime import datetime, timedelta
    from typing import NamedTuple
    import numpy as np
    import pandas as pd
    import tondo.features as f
    from tondo.training import CanvasModel, RandomSplit, Spine, custom_model, fit_sklearn
    x = f.col("x")
    def request(**features): return f.RequestView("request", {"x": float}, features)
    def model(**steps):
        spine = Spine("lake.rows", label="y")
        return CanvasModel("shop.risk", [request(x=x)], spine, RandomSplit("x"), **steps)
"""
FUNCTIONS = {
    "a variable that changed later": """
        RATE = 2
        @f.function(examples=[{"x": 1.5}], time_limit=f.seconds(3))
        def scale(x: float | None) -> float: return (x or 0) * RATE
        old, RATE = scale(x), 3
        result, RATE = request(old=old, new=scale(scale(x))), 4
    """,
    "constant arguments": """
        @f.function
        def shift(n: int, x: float, *, by=timedelta(days=1)) -> float: return x + n * by.days
        result = request(a=shift(1, x), b=shift(2, x))
    """,
    "several results": """
        class Parts(NamedTuple):
            whole: int
            counts: dict[str, int]
        @f.function
        def parts(x: float) -> Parts: return Parts(int(x), {f"{x:.1f}": 1})
        result = request(**parts(x))
    """,
    "batches": """
        @f.function(batch=True, batch_size=8, returns=float)
        def add(f: pd.Series, b: list[float | None]): return np.add(f, b)
        result = request(a=add(x, x))
    """,
    "files": """
        def load(folder): return float((folder / "rate.txt").read_text())
        @f.function(files=["rate.txt"], load=load, requirements=["h3==4.3.1"])
        def scale(rate, x: float) -> float: return x * rate
        result = request(a=scale(x))
    """,
    "a derived table": """
        def large(rows): return rows.filter(lambda row: row["x"] > 1)
        lines = f.Source("lines", table="lake.lines", event_time="at")
        derived = f.RayData(large, inputs={"rows": lines}, files=["rate.txt"], lookback=f.days(1))
        result = f.Source("large", table="lake.large", event_time="at", derived=derived)
    """,
}


@pytest.fixture
def cell(tmp_path, monkeypatch):
    """Runs code as Jupyter does, and returns its variable ``result``."""
    monkeypatch.setitem(sys.modules, "__main__", main := ModuleType("__main__"))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "rate.txt").write_text("2")

    def run(code):
        code, name = dedent(code), f"<cell {hash(code)}>"
        monkeypatch.setitem(linecache.cache, name, (len(code), None, code.splitlines(True), name))
        exec(compile(code, name, "exec"), vars(main))
        return vars(main).get("result")

    run(FIRST_CELL)
    return run


@pytest.mark.sampled
@pytest.mark.parametrize("name", FUNCTIONS)
def test_functions_become_modules_with_the_same_digests(name, cell, tmp_path):
    result = cell(FUNCTIONS[name])
    assert project_files("", [result]) == project_files("", [result])
    assert "from tondo" not in round_trip(tmp_path / "shop", result)
    assert not load_paths([tmp_path / "shop"])[2]
    assert_passes_ruff(tmp_path / "shop")


@pytest.mark.thorough
def test_only_functions_that_a_module_would_change_are_written_as_bundles(cell, tmp_path):
    view = cell("""
        @f.function
        def inner(x: float) -> float: return x + 1
        @f.function(files=["rate.txt"])
        def outer(x: float) -> float: return inner(x) * 2
        result = request(a=inner(x), b=outer(x) + 1)
    """)
    table = cell(FUNCTIONS["a derived table"].replace("(large,", "(lambda rows: rows,"))
    text = round_trip(tmp_path / "shop", view, table)
    assert '"a": inner(f.col("x"))' in text
    assert text.count("= read_bundle(") == 2
    assert not load_paths([tmp_path / "shop"])[2]


def test_a_changed_data_file_is_reported(cell, tmp_path):
    view = cell(FUNCTIONS["files"].replace("x * rate", "x / rate"))
    (tmp_path / "rate.txt").write_text("3")
    with pytest.raises(f.DefinitionError, match=r"rate\.txt has changed"):
        project_files("", [view])


def written_model(folder, model):
    round_trip(folder, model)
    assert not load_paths([folder])[2]
    assert_passes_ruff(folder)
    return load_model(folder / "models/risk/model.py")


@pytest.mark.thorough
def test_a_step_keeps_its_estimator(cell, tmp_path):
    model, pipeline = cell("""
        from sklearn.base import BaseEstimator, TransformerMixin
        from sklearn.linear_model import LogisticRegression
        from sklearn.pipeline import make_pipeline
        from sklearn.preprocessing import StandardScaler
        class Power(TransformerMixin, BaseEstimator):
            def __init__(self, n=1): self.n = n
            def fit(self, rows, y=None, sample_weight=None): return self
            def transform(self, rows): return rows ** self.n
        scaler = StandardScaler().set_output(transform="pandas")
        pipeline = make_pipeline(scaler, Power(3), LogisticRegression(tol=0.1))
        result = model(train=lambda context, dataset: fit_sklearn(pipeline, dataset)), pipeline
    """)
    copy = written_model(tmp_path / "shop", model).train.__globals__["pipeline"]
    rows, labels = [[0], [1], [5]], [0, 0, 1]
    a, b = (each.fit(rows, labels).predict_proba(rows).tolist() for each in (copy, pipeline))
    assert a == b
    with pytest.raises(f.DefinitionError, match="pipeline, which is already fitted") as error:
        project_files("", [model])
    cell("import sklearn; " + error.value.hint.partition(": ")[2].rstrip("."))
    assert project_files("", [model])


@pytest.mark.thorough
def test_a_network_and_its_loss_are_written_with_their_code(cell, tmp_path):
    model = cell("""
        from torch import nn
        from tondo.training import Image
        WIDTH = 3
        class Net(nn.Module):
            def __init__(self, inputs):
                super().__init__()
                self.layer = nn.Linear(inputs, WIDTH)
        def loss(predicted, label): return 2 * abs(predicted - label)
        result = model(module=Net, loss=loss, encodings={"photo": Image(4, 5)})
    """)
    copy = written_model(tmp_path / "shop", model)
    assert copy.module is not model.module
    assert copy.module(2).layer.weight.shape == (3, 2)
    assert (copy.loss(1, 4), copy.encodings) == (6, model.encodings)
    assert "report_every" not in next((tmp_path / "shop").rglob("model.py")).read_text()


@pytest.mark.thorough
def test_the_class_of_a_custom_model_runs_without_tondo(cell, tmp_path):
    model = cell("""
        LIMIT, TIME = 2, f.seconds(3)
        class Rule:
            def predict(self, rows): return np.minimum(rows, LIMIT)
        def fit(context, dataset): return custom_model(Rule, dataset, time_limit=TIME * LIMIT)
        from tondo.training.steps import prepare
        result = model(train=fit, prepare=prepare)
    """)
    copy = written_model(tmp_path / "shop", model)
    assert copy.prepare is model.prepare
    predict = copy.train.__globals__["Rule"]().predict
    assert predict([1, 5]).tolist() == [1, 2]
    assert "tondo" not in (tmp_path / predict.__code__.co_filename).read_text()


def test_metrics_and_the_weight_are_written_with_their_code(cell, tmp_path):
    model = cell("""
        from dataclasses import replace
        from sklearn.metrics import r2_score
        from tondo.training import Metric
        PRICE = 3
        cost = Metric("cost", per_row=lambda y, p: PRICE * np.abs(y - p), better="lower")
        r2 = Metric("r2", compute=r2_score, better="higher")
        result = model(metric=cost, metrics=["brier", r2])
        result = replace(result, spine=replace(result.spine, weight=f.col("fare") * 2))
    """)
    copy = written_model(tmp_path / "shop", model)
    assert (copy.metric.name, copy.metric.better, copy.metric.per_row(1, 3)) == ("cost", "lower", 6)
    assert copy.metrics == model.metrics
    assert copy.spine.weight_text() == model.spine.weight_text()


def test_a_step_that_uses_a_data_frame_is_refused(cell):
    model = cell("""
        frame = pd.DataFrame({"x": [1]})
        result = model(train=lambda context, dataset: len(frame))
    """)
    with pytest.raises(f.DefinitionError, match=r"step train: .* frame, .* DataFrame") as error:
        project_files("", [model])
    assert "inside the step" in error.value.hint


@pytest.mark.thorough
@pytest.mark.parametrize("call", ["fit_sklearn(tree, dataset)", "custom_model(Rule, dataset)"])
def test_written_steps_train(call, cell, tmp_path):
    step = cell(f"""
        from sklearn.tree import DecisionTreeClassifier
        tree, SHARE = DecisionTreeClassifier(max_depth=2), 0.25
        class Rule:
            def predict(self, rows): return np.full(len(rows), SHARE)
        result = lambda context, dataset: {call}
    """)
    round_trip(tmp_path / "shop", flights_model(train=step))
    model = load_model(tmp_path / "shop/models/arrival_delay/model.py")
    auc = Runner(tmp_path).run(model, "run").evaluation.value("auc")
    assert auc == 0.5 if "Rule" in call else auc > 0.6
