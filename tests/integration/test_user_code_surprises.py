"""Ways in which a stored function could differ from plain Python are refused or reported."""

import decimal
import importlib
import pickle
import sys
from datetime import UTC, datetime

import pandas as pd
import pytest

import tondo
import tondo.features as f
from tests.support.findings.texts import finding_texts
from tondo.features.errors import TondoError
from tondo.features.user_code.capture import capture

pytestmark = pytest.mark.thorough
PROJECT = """import os, pickle, sys, tondo.features as f
from datetime import *
{}
x = f.col("x")
view = f.RequestView("v", request=dict(x=bool), features=dict(y={}))
"""
RETURNING = "@f.function\ndef g(x: bool) -> {}: return {}\n".format
PICKLED = """
def load():
    {}
    return pickle.load(open("model.pkl", "rb"))
@f.function(files=["model.pkl"], load=load)
def g(model, x: bool) -> str: return str(model(x))
""".format


@pytest.fixture
def store(tmp_path):
    return tondo.open(tmp_path / "home")


@pytest.fixture
def folder(tmp_path):
    (folder := tmp_path / "shop").mkdir()
    (folder / "project.yaml").write_text(
        "{apiVersion: tondo/v1, kind: Project, metadata: {name: shop}}"
    )
    (folder / "shop_dates.py").write_text(
        "import datetime as dt\nDAY = dt.date.today()\ndef same(x): return x"
    )
    return folder


@pytest.fixture
def plan(store, folder, monkeypatch):
    monkeypatch.setattr(sys, "path", [*sys.path])

    def warnings(code, usage="g(x)"):
        (folder / "definitions.py").write_text(PROJECT.format(code, usage))
        importlib.invalidate_caches()
        return "\n".join(finding_texts(store.plan(folder)))

    return warnings


def test_a_time_in_another_zone_is_reported(plan):
    time = "datetime.fromisoformat('2025-01-01T00:00+02:00')"
    assert "another zone" in plan(RETURNING("datetime", time))
    assert not plan(RETURNING("datetime", f"{time}.astimezone(UTC)"))


def test_unsorted_keys_are_reported_only_if_their_order_is_read(plan):
    code = RETURNING("dict[str, int]", "dict(b=1, a=2)")
    code += "@f.function\ndef first(m: dict[str, int]) -> str: return next(iter(m))"
    assert not plan(code, "g(x)['a']")
    for usage in ("first(g(x))", "g(x).keys()", "g(x), z=f.ref('y').values()"):
        assert "unsorted keys" in plan(code, usage)
    assert not plan(code.replace("b=1, a=2", "a=2, b=1"), "first(g(x))")


def test_times_in_a_list_are_microseconds_online(plan, store, folder):
    plan(RETURNING("list[datetime]", "[datetime.fromtimestamp(1, UTC)]"))
    store.apply(folder)
    row = store.get(["v:y"], request={"x": True}, at=datetime(2025, 1, 1, tzinfo=UTC))
    assert row["values"] == {"v__y": [1_000_000]}


def test_a_library_in_a_pickle_needs_a_version(plan, folder):
    (folder / "model.pkl").write_bytes(pickle.dumps(importlib.import_module("yaml").safe_dump))
    assert "pyyaml==" in plan(PICKLED(""))


def test_project_code_in_a_pickle_gets_a_hint_that_works(plan, folder):
    for module, hint in (("__main__", "helpers.py"), ("shop_dates", "`import shop_dates`")):
        (folder / "model.pkl").write_text(f"c{module}\nsame\n.")
        with pytest.raises(TondoError, match=hint):
            plan(PICKLED(""))
    module = folder / "shop_dates.py"  # it is stored whole, so its clock call would be reported
    module.write_text(module.read_text().replace("dt.date.today()", "None"))
    assert not plan(PICKLED("import shop_dates"))


@pytest.mark.parametrize("clock", ["datetime.now()", "getattr(datetime, 'now')()"])
def test_a_constant_from_the_clock_is_named_in_the_next_plan(plan, store, folder, clock):
    plan(f"NOW = {clock}\n" + RETURNING("str", "str(NOW)"))
    store.apply(folder)
    (change,) = (each for each in store.plan(folder)["changes"] if each["name"] == "v")
    assert any("the value of NOW changed" in line for line in change["consequences"])


def test_a_setting_is_refused_only_if_it_changes_a_result(plan):
    setup = "import decimal\ndecimal.getcontext().prec = 3\n"
    with decimal.localcontext():
        assert not plan(setup + RETURNING("str", "str(decimal.Decimal(1) / 4)"))
        with pytest.raises(TondoError, match=r"gave '0.333' when called directly"):
            plan(setup + RETURNING("str", "str(decimal.Decimal(1) / 3)"))


def test_a_change_to_a_module_that_is_stored_whole_is_refused(plan, folder):
    (folder / "shop_rates.py").write_text("RATE = 1")
    code = "@f.function\ndef g(x: bool) -> int:\n import shop_rates\n return shop_rates.RATE"
    assert not plan(code)
    with pytest.raises(TondoError, match="gave 2 when called directly, but 1"):
        plan(f"import shop_rates\nshop_rates.RATE = 2\n{code}")


@pytest.mark.parametrize(
    "setup",
    [
        "N = dict(at=datetime.now(), year=1)['year']",
        "n = datetime.now()\nN = sum(n for n in [1])",
        "def one():\n start = datetime.now()\n return 1\nN = one()",
        "N = 1\nsys.path.insert(0, 'lib')\nos.sys.path.append('lib')",
    ],
)
def test_harmless_setup_is_accepted(plan, setup):
    assert not plan(f"{setup}\n" + RETURNING("str", "os.sep + str(date(N, 1, 1))"))


@pytest.mark.parametrize(
    "value",
    [
        "date.today().day if x > 1 else 0",
        "int(time.time()) if x > 1 else 0",
        "int(date.today().year == 2999)",
    ],
)
def test_a_clock_that_changed_no_sample_result_is_reported(plan, value):
    assert "may change with time" in plan("import time\n" + RETURNING("int", value))


@pytest.mark.parametrize("month", [2, 11])
def test_a_flag_for_the_current_month_is_refused(plan, month):
    with pytest.raises(TondoError, match="depends on the clock"):
        plan(RETURNING("bool", f"date.today().month == {month}"))


def test_plan_names_a_changed_constant(plan, store, folder):
    code = "CACHE = {}\n" + RETURNING("int", "CACHE.setdefault(x, int(x))")
    plan(code)
    store.apply(folder)
    plan(code + "g(True)")
    (change,) = [each for each in store.plan(folder)["changes"] if each["name"] == "v"]
    assert "function g: the value of CACHE changed" in change["consequences"]


def test_a_direct_call_loads_again_only_after_its_files_change(tmp_path):
    @f.function(files=[tmp_path / "k"], load=lambda files: [(files / "k").read_text()])
    def loaded(model, x: int) -> list[str]:
        return model

    for text in "23":
        (tmp_path / "k").write_text(text)
        assert loaded(0) == [text]
        assert loaded(0) is loaded(1)


@pytest.mark.parametrize(
    "value",
    [
        pd.Timestamp("2020"),
        pd.Timestamp("2024-11-03 06:30:00.000000001Z").tz_convert("America/New_York"),
        pd.Timestamp("2020-01-01 00:00+02:00"),
        pd.Timedelta(-1),
        pd.Timedelta(days=2).as_unit("s"),
        pd.NaT,
    ],
)
def test_pandas_times_are_captured_exactly(value):
    def run():
        return repr(value), getattr(value, "unit", None)

    exec(capture(run).code["captured_code.py"], variables := {})
    assert variables["run"]() == run()
