"""A plan's warnings are the same from the command line, from Python and on a remote platform."""

from __future__ import annotations

import ast
import importlib
import os
import re
import shutil
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pyarrow as pa
import pytest

import tondo as python_api
import tondo.features as f
from tests.conftest import Tondo
from tests.support.app.unapplied import MODEL, MONITOR, add, resource
from tests.support.findings.texts import finding_texts
from tests.support.loopback import on_port
from tests.unit.conftest import DEPLOYMENT, PROJECT, times
from tondo.app.api.application import build_app
from tondo.app.installation.compose import open_platform
from tondo.app.projects.apply.service.loading.paths import load_paths
from tondo.app.projects.apply.service.loading.unused_statements import unused_statement_warnings
from tondo.app.projects.apply.service.training_settings import parse_training_settings
from tondo.features import BadInput, days
from tondo.features.definitions.mistakes.features import feature_problems
from tondo.training.gallery import ModelVersion

RULE = "\n  given: shop.fraud\n  when: version\n  only_if:\n  dry_run:\n  alias: best"
SLOW = "CanvasModel(family='shop.slow', service='fraud', split=RandomSplit(by='card'), {})"
EXPECTED = (
    "rule.yaml:8:3: Rule/x: only_if is blank, so the rule has no condition",
    "dry_run is blank, so the rule's actions are executed",
    "alias has no effect without then: promote",
    "its Monitor/extra is not applied",
    "Monitor/x references ModelFamily/nothing",
    "Deployment/fraud will receive no requests: Deployment/a also serves model shop.fraud",
    "ModelFamily/shop.slow: the label combines a duration with a number from 'wait'",
    "ModelFamily/shop.slow: x combines a duration with a number from 'spending:count_3h'",
)


@pytest.mark.thorough
def test_every_caller_gets_every_warning(shop: Path, tondo: Tondo, reported) -> None:
    """From plan, diff and apply, also when nothing changes; Python gets each once."""
    add(shop, "rule.yaml", resource("Rule", RULE))
    add(shop, "monitor.yaml.txt", MONITOR)
    add(shop, "monitor.yaml", resource("Monitor", "{family: nothing}"))
    add(shop, "Second.YAML", DEPLOYMENT.replace("name: fraud", "name: a"))
    spine = "spine=Spine('lake.t', label=col('wait') > days(1))"
    columns = "columns={'x': ref('spending:count_3h') / days(1)}"
    imports = MODEL.partition("\n")[0] + "\nfrom tondo.features import col, days, ref"
    add(shop, "models/slow/model.py", f"{imports}\nMODEL = {SLOW.format(f'{spine}, {columns}')}")
    acknowledged = "{findings: {acknowledge: [duplicate-deployment, unit-mismatch]}}"
    (shop / "project.yaml").write_text(PROJECT.replace("{tier: 2}", acknowledged))
    platform = open_platform()
    with on_port(build_app(platform)) as port:
        key = platform.keys().create("me", role="operator")
        for caller in (python_api.connect(f"http://127.0.0.1:{port}", key), python_api.open()):
            for method in (caller.plan, caller.diff, caller.apply):
                reported.clear()
                warnings = finding_texts(method(shop))
                assert [*map(str, reported)] == warnings
                assert [sum(text in w for w in warnings) for text in EXPECTED] == [1] * 8
                assert len(warnings) == 8
                assert not any(warning.startswith(".") for warning in warnings)
    out = tondo("apply", shop, "--yes").out
    out += tondo("findings").out
    assert all(text in out for text in EXPECTED)


@pytest.mark.parametrize("path", ["", "schedule.yaml"])
@pytest.mark.parametrize(
    ("settings", "problem"),
    [
        ("{max_dept: 3}", "max_dept"),
        ("{rounds: 1.5}", "expected an integer"),
        ("{rounds: 9, max_depth: 3}", ""),
    ],
)
def test_a_schedules_settings_are_checked(
    shop: Path, path: str, settings: str, problem: str
) -> None:
    """Against its model, also if only its file is applied."""
    spec = f"{{family: shop.fraud, cron: '0 3 * * *', settings: {settings}}}"
    add(shop, "schedule.yaml", resource("Schedule", spec))
    if not problem:
        assert load_paths([shop / path])[2] == []
        return
    with pytest.raises(BadInput, match=rf"schedule.yaml:5:\d+: Schedule/x: .*{problem}"):
        load_paths([shop / path])


def test_settings_that_cannot_be_checked_get_a_warning(shop: Path) -> None:
    """The model belongs to another project."""
    add(shop, "s.yaml", resource("Schedule", "{family: m, new_data: true, settings: {a: 1}}"))
    (warning,) = load_paths([shop])[2]
    assert "cannot be validated until run time" in str(warning)


def test_a_served_model_reports_old_data_every_time(applied: Path, tondo: Tondo) -> None:
    """With its example request, which every ``tondo deploy`` asks for."""
    store = python_api.open()
    store.ingest("payments", pa.table({"card": ["a"], "amount": [1.0], "paid_at": times([10**15])}))
    inputs = {"entities": {"card": "str"}, "request": {}}
    with open_platform().gallery_writer("a test") as gallery:
        gallery.create(ModelVersion("shop.fraud", "0" * 64, "fraud", inputs=inputs))
        gallery.move_alias("shop.fraud", "champion", 1, None)
    assert "findings" not in store.example("shop.fraud")
    remarks = finding_texts(store.materialize("spending"))
    assert re.search("days old .* are empty for every card", remarks[0])
    assert finding_texts(store.example("shop.fraud")) == remarks


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("fields", "warning"),
    [
        ("when: version, only_if: metrics.auc > 80", "For 80%, use 0.8."),
        ("when: version, only_if: 0 < 92.5 <= champion.metrics.auc", "use 0.925."),
        ("when: version, only_if: metrics.auc * 100 > 80 and metrics.logloss < 80", None),
        ("when: version, only_if: metrics.rmse < 3", "calibration_error, logloss, not rmse"),
        ("when: version, budget: 0", "never acts"),
        ("when: version, only_if: age > 604800", "age is in days"),
        ("when: version, only_if: age > 30 * 86400", "age is in days"),
        ("when: version, only_if: ''", "has no condition"),
        ("when: version, then: promote, alias: champoin", "Did you mean champion?"),
        ("when: version, cool_down: 1m", "30d for months"),
        ("when: version, only_if: owner == 'nobody'", "'nobody' is not a valid value"),
        ("when: version, only_if: owner == 'risk'", None),
        ("when: schedule, cron: '*/90 * * * *'", "acts like */60"),
        ("when: schedule, cron: '*/30 * * * *'", None),
    ],
)
@pytest.mark.usefixtures("reported")
def test_likely_mistakes_in_rules_get_a_warning(
    shop: Path, fields: str, warning: str | None
) -> None:
    """Wrong units, blank conditions, misspelled aliases, and cron steps beyond their field."""
    add(shop, "rule.yaml", resource("Rule", f"{{given: shop.fraud, {fields}}}"))
    warnings = finding_texts(python_api.open().plan(shop))
    assert [warning in each for each in warnings] == ([True] if warning else [])


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("kind", "fields", "warning"),
    [
        ("Monitor", "freshness: 300000", "freshness is 300ms, because a bare number"),
        ("Deployment", "model: x, deadline: 100m", "or 100ms"),
        ("Deployment", "model: x, fallback: {constant: 5}", "predicts probabilities"),
        ("Monitor", "window: 0, every: 0", "window is 0"),
        ("Deployment", "model: x, deadline: 5000", "Add the unit: 5ms, 5000ms or 5000s."),
        ("Deployment", "model: x, rollout: {steps: [0.05, 1]}", "the last step is only 1%"),
    ],
)
def test_numbers_that_may_be_in_another_unit(
    shop: Path, kind: str, fields: str, warning: str
) -> None:
    """Each gets one warning."""
    add(shop, "x.yaml", resource(kind, f"{{family: shop.fraud, {fields}}}"))
    assert [warning in each for each in finding_texts(python_api.open().plan(shop))] == [True]


@pytest.mark.parametrize(
    "length", ["half_life=180 * 86_400_000", "expires_after=180 * 86_400", "expires_after=180"]
)
def test_a_models_length_without_a_unit_gets_a_warning(shop: Path, length: str) -> None:
    """The hint has the duration that was meant."""
    model = SLOW.format(f"spine=Spine('lake.t', label='y', time='at'), {length}")
    add(shop, "models/slow/model.py", f"{MODEL.splitlines()[0]}\nMODEL = {model}")
    assert ["(180)" in str(each) for each in load_paths([shop])[2]] == [True]


def test_applying_one_file_names_what_it_no_longer_defines(shop: Path) -> None:
    """Also from another copy of the project; applying the folder then deletes it."""
    store, monitor = python_api.open(), resource("Monitor", "{family: shop.fraud}")
    add(shop, "x.yaml", f"{monitor}\n---\n{MONITOR.replace('family: f', 'family: shop.fraud')}")
    store.apply(shop)
    assert finding_texts(store.plan(shop / "x.yaml")) == []
    (shop / "x.yaml").write_text(monitor)
    copy = shutil.copytree(shop, shop.with_name("copy"))
    for method, folder in ((store.plan, copy), (store.apply, shop)):
        [warning] = finding_texts(method(folder / "x.yaml"))
        assert "no longer defines Monitor/extra" in warning
    store.apply(shop)
    assert finding_texts(store.plan(shop / "x.yaml")) == []


@pytest.mark.parametrize("change", ["d['b'] = 1", "d.update(e)", "d |= e", "for k in e: del d[k]"])
@pytest.mark.parametrize("use", ["FeatureView(features={**d})", "f.FeatureService('s', d)"])
def test_a_dict_that_changes_after_its_last_use_gets_a_warning(use: str, change: str) -> None:
    """Not if it changes before the view is created, or between two views."""
    for lines, expected in (([use, change], 1), ([change, use], 0), ([use, change, use], 0)):
        tree = ast.parse("\n".join(lines))
        assert len([*unused_statement_warnings(Path("x.py"), tree)]) == expected


def test_a_discarded_window_gets_a_warning(shop: Path) -> None:
    """The feature would count all history."""
    add(shop, "definitions.py", "import tondo.features as f\nn = f.count()\nn.over(f.days(7))")
    assert ["over() returns a modified copy" in str(each) for each in load_paths([shop])[2]] == [
        True
    ]


@pytest.mark.parametrize("name", ["features.py", "ab_test.py", "old/definitions.py", "col.py"])
def test_an_edited_copy_of_the_definitions_is_reported(shop: Path, name: str) -> None:
    """Also if its name occurs in an import, or looks like that of a test."""
    code = (shop / "definitions.py").read_text().replace("from features", "from tondo.features")
    (shop / "definitions.py").write_text(code)
    shutil.rmtree(shop / "models")
    add(shop, name, code.replace("count_3h", "count_recent"))
    assert any(name in str(each) and "not applied" in str(each) for each in load_paths([shop])[2])


def test_a_resource_in_a_subfolder_is_reported_if_it_differs(shop: Path) -> None:
    """An equal copy loses nothing."""
    add(shop, "x.yaml", resource("Monitor", "{family: shop.fraud}"))
    add(shop, "dev/x.yaml", resource("Monitor", "{family: shop.fraud}"))
    add(shop, "prod/x.yaml", resource("Monitor", "{family: shop.fraud, window: 7d}"))
    assert ["prod/x.yaml" in str(each) for each in load_paths([shop])[2]] == [True]


@pytest.mark.parametrize(
    ("options", "warning"),
    [
        ("quantiles=(0.2, 0.8)", "quantiles= has no effect"),
        ("gates=Gates(min_primary=60)", "use 0.6"),
        ("answer='value', gates=Gates(60, max_calibration_error=0.1)", "requires probabilities"),
    ],
)
def test_options_that_do_not_fit_a_model(shop: Path, options: str, warning: str) -> None:
    """Each gets one warning."""
    model = SLOW.format(f"spine=Spine('lake.t', label='y'), {options}")
    add(shop, "models/slow/model.py", f"from tondo.training import *\nMODEL = {model}")
    assert [warning in str(each) for each in load_paths([shop])[2]] == [True]


def test_a_half_life_setting_takes_a_unit() -> None:
    """The hint for a number of milliseconds works as printed."""
    with pytest.raises(BadInput, match="Write 30d"):
        parse_training_settings({"half_life": "2592000000"})
    assert parse_training_settings({"half_life": "30d"}) == {"half_life": 30 * 86_400 * 10**6}


def test_a_column_name_as_a_choice_gets_a_warning(shop: Path) -> None:
    """It is a constant."""
    features = "{'x': f.last(f.when(col('amount') > 1, 'card', 'other'))}"
    view = f"v = FeatureView('v', entity=card, source=payments, features={features})"
    add(shop, "definitions.py", f"import tondo.features as f\n{view}")
    assert ["col('card')" in each for each in finding_texts(python_api.open().plan(shop))] == [True]


def test_aggregating_a_python_test_gets_a_warning() -> None:
    """Constants that count events, or mark that there was one, do not."""
    missing = f.col("x") is None
    for feature in (f.mean(missing), f.count(not missing), f.sum(int(missing)), f.lit(missing)):
        assert "is_null()" in str(next(feature_problems(feature)))
    assert not [*feature_problems(f.sum(f.lit(1))), *feature_problems(f.last(f.lit(True)))]


def test_an_edited_shared_module_is_reported_until_it_is_reloaded(
    shop: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A notebook would otherwise apply the old code as unchanged."""
    add(shop.parent, "lib/shared_limits.py", "DAYS = 7")
    add(shop, "definitions.py", "from shared_limits import DAYS")
    monkeypatch.syspath_prepend(shop.parent / "lib")
    store = python_api.open()
    assert finding_texts(store.plan([shop])) == []
    os.utime(shop.parent / "lib/shared_limits.py", (1, 1))
    assert ["old version" in each for each in finding_texts(store.plan(shop))] == [True]
    importlib.reload(sys.modules["shared_limits"])
    assert finding_texts(store.plan(shop)) == []
    del sys.modules["shared_limits"]


@pytest.mark.parametrize(("typo", "count"), [("", 0), ("z", 4)])
def test_columns_of_models_and_monitors_are_checked(shop: Path, typo: str, count: int) -> None:
    """Before a training or a check fails on them."""
    names = f"without=['spending:mean_3h{typo}'], segments=['card{typo}']"
    model = SLOW.format(f"spine=Spine('lake.payments', label='amount'), {names}")
    add(shop, "models/slow/model.py", f"from tondo.training import *\nMODEL = {model}")
    spec = f"{{family: shop.slow, columns: ['spending{typo}:*', score], segment: card{typo}}}"
    add(shop, "x.yaml", resource("Monitor", spec))
    assert ["no declared column" in str(each) for each in load_paths([shop])[2]] == [True] * count


def test_python_methods_take_times_and_durations(applied: Path, reported) -> None:
    """In rows, a duration is a number of microseconds, which gets a warning."""
    store, now = python_api.open(), datetime.now(UTC)
    for since in (now - timedelta(1), timedelta(1), days(1)):
        assert len(store.audit(since=since)) == len(store.audit(since="1d")) > 0
    assert list(store.logs(since=timedelta(1))) == list(store.logs())
    store.ingest("payments", [{"card": "a", "paid_at": now, "amount": days(7)}])
    assert "'amount' contains durations" in "\n".join(map(str, reported))
    assert "no path was given" in finding_texts(store.plan())[0]


def test_an_unused_variant_of_a_model_is_reported(shop: Path) -> None:
    """It has the same family, so its address is applied."""
    add(
        shop,
        "models/fraud/model.py",
        "import dataclasses\nV2 = dataclasses.replace(MODEL, rounds=9)",
    )
    assert ["V2 is not used" in str(each) for each in load_paths([shop])[2]] == [True]
