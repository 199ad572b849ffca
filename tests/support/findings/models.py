"""A mistake and a near miss for each code about models."""

import json
import pickle
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch

import numpy as np
import pandas as pd
import sklearn
from sklearn.linear_model import LinearRegression

import tondo
from tests.support.findings.cases import case, day, resource, row
from tondo.app.client.deploy_steps import _ensure_champion, _Transcript
from tondo.app.models.runs.service.language.run import _personal_data_remarks, _step_remarks
from tondo.app.serving.deployments.service.examples import optional_field_remarks
from tondo.features import FeatureService, Library, RequestView, col, resolve
from tondo.features.findings.results import read_findings
from tondo.training.checks.calibration import calibration_remarks
from tondo.training.checks.precision import label_precision_warning
from tondo.training.checks.request_changes import request_remarks
from tondo.training.checks.target_remarks import label_shift_remarks, noisy_metric_remarks
from tondo.training.checks.tensor_layout import layout_remarks
from tondo.training.gates.comparison import decline_remark
from tondo.training.package.answer import Answer
from tondo.training.package.columns import MatrixColumn
from tondo.training.package.output_matching import describe_served_outputs, levels_warning
from tondo.training.package.partitions import Partition
from tondo.training.partitions.selection import _failure_remark
from tondo.training.trainers.native_import import median_remark

RANDOM = np.random.default_rng(0)
SIGNAL, NOISE = RANDOM.normal(size=(2, 1200))
_MODEL = """from tondo.features import *
from tondo.training import *
from tondo.training import steps
class Rule:
    def predict(self, rows): return {rule}
def own(context, dataset): return custom_model(Rule, dataset)
spine = Spine("lake.rows", time="t", label=col("z"), {spine})
split = RollingSplit(train=days(10), validate=days(5), test=days(10))
options = dict(family="p.m", service="s", spine=spine, split=split, answer="value")
MODEL = CanvasModel(**options | dict({model}))
"""
_NETWORK = """import torch
class Net(torch.nn.Linear):
    def __init__(self, inputs): super().__init__(inputs.numbers, 1)
    def forward(self, x): return super().forward(x.numbers)[:, 0] + {}
"""
_ROWS = """rows = Source('rows', table='lake.rows', event_time='t')
r = RequestView('r', request=dict(a=float, b=float), features=dict(a=col('a'), b=col('b')))
s = FeatureService('s', [r, {}])"""


def define(lab, model="", spine="", rule="0", views="", **parts):
    lab.file("p/models/m/model.py", _MODEL.format(model=model, spine=spine, rule=rule))
    return lab.apply(more=_ROWS.format(views), **parts).store


def prepare(lab, model="", step=1, columns=(), **parts):
    times = pd.date_range(day(1), periods=len(SIGNAL), freq="30min")
    rows = pd.DataFrame(
        {"t": times, "k": "a", "a": SIGNAL, "b": NOISE[::-1], "z": SIGNAL + NOISE} | dict(columns)
    )
    define(lab, model, **parts).ingest("rows", rows[::step])
    return lab.store


def train(store, **options):
    store.train("p.m", local=True, rounds=10, **options)


def import_linear(lab, names=("r__a", "r__b"), version=None, **options):
    inputs = pd.DataFrame(dict(zip(names, (SIGNAL, NOISE[::-1]), strict=False)))
    with patch("sklearn.base.__version__", version or sklearn.__version__):
        content = pickle.dumps(LinearRegression().fit(inputs, SIGNAL + NOISE))
    (file := lab.folder / "m.pkl").write_bytes(content)
    prepare(lab).import_model("p.m", file, **options)


@case
def assumed_outputs(lab):
    return filter(
        None, [levels_warning(lab([], ["0.1", "0.9"]), Answer("quantiles", ("0.1", "0.9")))]
    )


@case
def served_outputs(lab):
    return describe_served_outputs(lab(["price"], []), Answer("value"))


@case
def calibration(lab):
    labels = np.arange(1000.0) % 2
    return calibration_remarks(labels, 0.2 * labels + lab(0.7, 0.4))


@case
def champion_declined(lab):
    return filter(None, [decline_remark("auc", {"auc": lab(0.4, 0.85)}, {"auc": 0.9})])


@case
def not_exported(lab):
    extra = lab("torch.tensor([float(a > 0) for a in x['r__a'].tolist()])", "0")
    lab.file("p/models/m/net.py", _NETWORK.format(extra))
    train(prepare(lab, "module=__import__('net').Net"))


@case
def constant_feature(lab):
    train(prepare(lab, columns={"b": lab(1.0, np.sign(NOISE[::-1]))}))


@case
def crossing_quantiles(lab):
    rule = f"rows[['r__a']].assign(high=rows.r__a + {lab('rows.r__b', 1)}).to_numpy()"
    train(prepare(lab, "train=own, answer='quantiles', quantiles=(0.1, 0.9)", rule=rule))


@case
def failed_partition(lab):
    parts = [Partition("a", b"model"), Partition("b", lab(b"", b"model"), reason="failed: no luck")]
    return filter(None, [_failure_remark(SimpleNamespace(partition_by="city"), parts)])


@case
def failing_predictions(lab):
    train(prepare(lab, "train=own", rule="rows.r__a" + lab("", ".fillna(0)")))


@case
def few_test_rows(lab):
    return noisy_metric_remarks("probability", (np.arange(1000) < lab(3, 100)).astype(float))


@case
def held_version(lab):
    train(
        store := prepare(lab, "gates=Gates(min_primary=1.1)"),
        max_depth=lab(1, 3),
        eta=lab(0.01, 0.3),
    )
    train(store, eta=0.3)
    for version in (2, 1):
        pin = {
            "kind": "Deployment",
            "metadata": {"name": "m"},
            "spec": {"family": "p.m", "version": version},
        }
        lab.file("p/pin.yaml", json.dumps({"apiVersion": "tondo/v1", **pin}))
        store.apply(lab.folder / "p")


@case
def input_order(lab):
    import_linear(lab, lab((0, 1), ("r__a", "r__b")))


@case
def input_values(lab):
    return filter(None, [median_remark("it", lab(["price"], []))])


@case
def label_leak(lab):
    train(prepare(lab, columns={"b": lab(SIGNAL + NOISE, NOISE)}))


@case
def library_version(lab):
    import_linear(lab, version=lab("1.4.0", None))


@case
def narrowed_rows(lab):
    train(prepare(lab), promote=True)
    train(define(lab, spine=f"where=col('b') > {lab(0, -9)}"))


@case
def not_cached(lab):
    train(store := prepare(lab), sample="50%")
    for file in filter(Path.is_file, (lab.folder / "home" / "steps").rglob("0")):
        file.write_bytes(file.read_bytes()[: lab(9, None)])
    train(store, sample="50%")


@case
def personal_data(lab):
    return _personal_data_remarks([[{"content": f"Write to ann{lab('@example.com', '')}"}]])


@case
def partial_training(lab):
    return _step_remarks(lab(100, 80), 8, 10, SimpleNamespace(best_round=10))


@case
def precision_loss(lab):
    return filter(None, [label_precision_warning(SIGNAL + lab(1e9, 1e2))])


@case
def stale_champion(lab):
    train(store := prepare(lab), promote=True)
    store.ingest(
        *lab(
            ("rows", [{"t": day(27), "k": "a", "a": 1.0, "b": 1.0, "z": 1.0}]), ("events", [row()])
        )
    )
    transcript = _Transcript(print, lab.project)
    _ensure_champion(store, lab.project, "p.m", ["lake.rows", "lake.events"], transcript)
    return transcript.remarks


@case
def request_change(lab):
    def plan(*names):
        view = RequestView("r", request=dict.fromkeys(names, float), features={"a": col("a")})
        return resolve(Library.from_definitions([FeatureService("s", [view])]), "s")

    return request_remarks(plan("a"), plan(*lab("ab", "a")))


@case
def tensor_layout(lab):
    columns = [MatrixColumn(name, col(name)) for name in "ab"]
    return layout_remarks(columns, columns[:: lab(-1, 1)])


@case
def test_overlap(lab):
    import_linear(lab, learned_until=day(lab(25, 2)))


@case
def uncompared_version(lab):
    files = {}
    for rounds in (5, 10):
        version = (store := prepare(lab)).train("p.m", local=True, rounds=rounds)["version"]
        file = lab.folder / f"{rounds}.tondo"
        files[file] = store.export_model(f"p.m:{version}", file)["key"]
    (other := tondo.open(lab.folder / "other", project="p")).apply(lab.folder / "p")
    results = [
        other.import_model("p.m", f, trust=[k], promote=lab(True, False)) for f, k in files.items()
    ]
    return read_findings(results[-1])


@case
def unused_columns(lab):
    import_linear(lab, ("r__a", "r__b")[: lab(1, 2)])


@case
def weak_model(lab):
    return label_shift_remarks(SIGNAL, SIGNAL + lab(2, 0.5))


@case
def backtest_method(lab):
    prepare(
        lab,
        lab("evaluate=steps.evaluate", ""),
        spine="label_delay=hours(1)",
    ).backtest("p.m", every="2d", start=day(20), end=day(24), local=True, rounds=3)


@case
def optional_event_id(lab):
    store = prepare(
        lab, views="v", feature="count()" + lab(".including_request()", ""), source="event_id='s'"
    )
    train(lab.load(row()).store)
    platform = store._transport.platform
    with platform.gallery() as gallery:
        return optional_field_remarks(platform, gallery.get("p.m", 1))


@case
def stored_name(lab):
    train(store := prepare(lab))
    lab.file(
        "q/definitions.py", "import tondo.features as f\ns = f.Source('taken', table='lake.taken')"
    )
    store.apply(lab.file("q/project.yaml", resource("Project", "q")).parent)
    store.write_predictions("p.m:1", "lake.rows", lab("lake.taken", "lake.free"), time="t")


@case
def frozen_features(lab):
    from tests.support.app.lineage_shop import LineageShop

    shop = LineageShop(lab.folder)
    shop.train()
    shop.edit(lab(("lake.orders", "lake.others"), ("amount * 1", "amount * 2")))
