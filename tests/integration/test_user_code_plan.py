"""Plan, apply and joins of drafts try each Python function on sample rows."""

import os
import time
from datetime import UTC, datetime

import pandas as pd
import pytest

import tondo
import tondo.features as f
from tests.support.findings.texts import finding_texts
from tondo.app.projects.apply.service import function_trials
from tondo.app.projects.apply.service.loading.execution import run_file
from tondo.app.row_values import redact_all_values
from tondo.features.errors import TondoError

pytestmark = pytest.mark.thorough
AT = datetime(2025, 3, 1, tzinfo=UTC)
PROJECT = """
import random, time, yaml
from datetime import datetime
import numpy as np
import tondo.features as f

{code}

x, text = f.col("x"), f.col("text")
user = f.Entity("user", key="user")
events = f.Source("events", table="lake.events", event_time="at",
                  schema={{"user": str, "x": float, "text": str, "at": datetime}})
totals = f.FeatureView("totals", entity=user, source=events, features={{"sum": f.sum(x)}})
usage = {usage}
"""
ON_EVENTS = 'f.FeatureView("v", entity=user, source=events, features={{"y": {}}})'.format
ON_REQUESTS = 'f.RequestView("v", request={{"x": float, "text": str}}, features={{"y": {}}})'.format
CENTERED = "@f.function(batch=True, returns=float)\ndef g(x: np.ndarray): return x - x.mean()"
RANDOM_FOR_SKUS = (
    "@f.function({})\ndef g(text: str) -> float: return random.random() * ('SKU' in text)".format
)


@pytest.fixture
def store(tmp_path):
    return tondo.open(tmp_path / "home")


@pytest.fixture
def project(tmp_path):
    folder = tmp_path / "shop"
    folder.mkdir()
    (folder / "project.yaml").write_text(
        "{apiVersion: tondo/v1, kind: Project, metadata: {name: shop}}"
    )

    def write(code="", usage="None"):
        (folder / "definitions.py").write_text(PROJECT.format(code=code, usage=usage))
        return folder

    return write


def ingest(store):
    store.ingest(
        "events", [{"user": "u", "x": n - 5.0, "text": f"SKU{n}", "at": AT} for n in range(20)]
    )


@pytest.mark.parametrize(
    "usage",
    [
        ON_EVENTS("f.sum(g(x))"),
        ON_EVENTS("f.count().where(g(f.previous(x)) > 0)"),
        ON_EVENTS("f.count().by(g(x) > 0)"),
        ON_EVENTS("g(f.sum(x))"),
        ON_REQUESTS("f.when(x > 0, g(x), 0.0)"),
        ON_REQUESTS("g(f.ref('totals:sum'))"),
    ],
)
def test_a_function_is_refused_wherever_it_is_used(store, project, usage):
    with pytest.raises(
        f.DefinitionError, match=r"(?s)v:y: g failed.*depends on its batch"
    ) as refusal:
        store.apply(project(CENTERED, usage))
    assert " gave " not in redact_all_values(refusal.value.what)
    assert {each["action"] for each in store.plan(project())["changes"]} == {"create"}


@pytest.mark.parametrize("usage", [ON_EVENTS("f.sum(g(text))"), ON_REQUESTS("g(text)")])
def test_examples_and_stored_rows_are_tried(store, project, usage):
    with pytest.raises(f.DefinitionError, match="SKU77"):
        store.plan(project(RANDOM_FOR_SKUS("examples=[{'text': 'SKU77'}]"), usage))
    store.apply(project())
    store.plan(project(RANDOM_FOR_SKUS(""), usage))
    ingest(store)
    with pytest.raises(f.DefinitionError, match="SKU"):
        store.plan(project(RANDOM_FOR_SKUS(""), usage))


def test_an_applied_function_that_fails_on_new_rows_gets_a_warning(store, project):
    folder = project(RANDOM_FOR_SKUS(""), ON_EVENTS("f.sum(g(text))"))
    store.apply(folder)
    ingest(store)
    assert "not deterministic" in " ".join(finding_texts(store.apply(folder)))


@pytest.mark.parametrize(
    "feature", ["f.sum(g(x)).where(x > 0)", "f.sum(f.when(x <= 0, 0.0, g(x)))"]
)
def test_rows_that_a_condition_skips_are_never_passed(store, project, feature):
    store.apply(project())
    ingest(store)
    code = "@f.function(time_limit=f.hours(1))\n"
    code += "def g(x: float) -> float:\n while x <= 0: time.sleep(1)\n return x"
    store.apply(project(code, ON_EVENTS(feature)))
    rows = store.join([{"user": "u", "event_time": AT.replace(day=2)}], "v:y")
    assert rows["v__y"].to_pylist() == [sum(range(15))]


def test_a_clean_trial_is_not_repeated(store, project, monkeypatch):
    store.apply(project())
    folder = project("@f.function\ndef g(x: float) -> float: return -x", ON_REQUESTS("g(x)"))
    store.plan(folder)
    monkeypatch.setattr(function_trials, "try_function", lambda *_: pytest.fail("tried again"))
    store.apply(folder)


def test_an_unpinned_library_is_named_with_a_hint_that_works(store, project):
    code = "@f.function({})\ndef g(x: float) -> str: return yaml.safe_dump(x)".format
    (warning,) = finding_texts(store.plan(project(code(""), ON_REQUESTS("g(x)"))))
    option = warning.partition("Add ")[2].rstrip(".")
    assert "pyyaml==" in option
    assert finding_texts(store.plan(project(code(option), ON_REQUESTS("g(x)")))) == []


def test_a_draft_is_tried_before_it_is_joined(store, project):
    @f.function
    def age(x: float) -> int:
        return int(time.time() / 86_400 - x)

    store.apply(project())
    draft = f.RequestView("draft", request={"x": float}, features={"age": age(f.col("x"))})
    with pytest.raises(f.DefinitionError, match="clock"):
        store.join([{"x": 1.0, "event_time": AT}], draft)


def test_an_edit_that_the_capture_misses_is_found_by_a_direct_call(store, project, monkeypatch):
    monkeypatch.setattr("string.digits", "0123456789")
    code = "import string\n@f.function\ndef g(x: float, *, n=1) -> str: return string.digits[n]\n"
    store.plan(project(code, ON_REQUESTS("g(x, n=-1)")))
    with pytest.raises(f.DefinitionError, match="'0' when called directly, but '9'"):
        store.plan(project(code + "vars(string)['digits'] += '0'", ON_REQUESTS("g(x, n=-1)")))


def test_a_variable_that_is_reassigned_later_is_not_a_difference(store, project):
    code = "K = 1\n@f.function\ndef g(x: float) -> float: return K * x"
    assert finding_texts(store.plan(project(code, ON_REQUESTS("g(x)") + "\nK = 2"))) == []


def test_an_original_that_hangs_is_skipped(store, project, monkeypatch):
    monkeypatch.setattr("tondo.features.user_code.direct_calls._GRACE_S", 0.1)
    code = "import sys\n@f.function\ndef g(x: float) -> float:\n"
    code += " while 'tondo' in sys.modules: time.sleep(1)\n return x"
    assert finding_texts(store.plan(project(code, ON_REQUESTS("g(x)")))) == []


def test_optional_files_and_variables_get_warnings(store, project):
    code = "import os, pathlib\n@f.function\ndef g(x: float) -> str:\n"
    code += " return os.getenv('SHOP_RATE', '1') * pathlib.Path('rate.txt').exists()"
    files, variables = finding_texts(store.plan(project(code, ON_REQUESTS("g(x)"))))
    assert "'rate.txt'" in files
    assert "'SHOP_RATE'" in variables


def test_one_row_in_a_rare_format_is_tried(store, project):
    store.apply(project())
    texts = [*map(str, range(20_000)), "SKU"]
    store.ingest("events", [{"user": "u", "x": 1.0, "text": text, "at": AT} for text in texts])
    with pytest.raises(f.DefinitionError, match="SKU"):
        store.plan(project(RANDOM_FOR_SKUS(""), ON_EVENTS("f.sum(g(text))")))


def test_generated_rows_count_only_if_they_depend_on_their_batch(store, project):
    store.apply(project())
    ingest(store)
    code = (
        "@f.function(batch=True)\ndef g(s: list[str]) -> list[int]: return [{} for t in s]".format
    )
    assert not finding_texts(store.plan(project(code("int(t[3:])"), ON_REQUESTS("g(text)"))))
    with pytest.raises(f.DefinitionError, match="depends on its batch"):
        store.plan(project(code("ord(s[0][0])"), ON_REQUESTS("g(text)")))


def test_a_spine_is_tried_and_an_applied_function_only_gets_a_warning(store, project, reported):
    store.apply(project())
    folder = project(RANDOM_FOR_SKUS(""), ON_REQUESTS("g(text)"))
    draft = run_file(folder / "definitions.py").usage
    spine = pd.DataFrame([{"x": 1.0, "text": "SKU7", "event_time": AT}])
    with pytest.raises(f.DefinitionError, match="SKU7"):
        store.join(spine, draft)
    store.apply(folder)
    store.join(spine, draft)
    assert "not deterministic" in "\n".join(map(str, reported))


def test_a_join_stops_if_a_row_that_the_trial_missed_depends_on_its_batch(store, project):
    code = "@f.function(batch=True)\ndef g(x: list[float]) -> list[float]:\n"
    # Not `v == 777`, since the trial tries the numbers in the code.
    code += " return [None if v * v == 603_729 and len(x) > 1 else v for v in x]"
    store.apply(project(code, ON_REQUESTS("g(x)")))
    with pytest.raises(TondoError, match="depends on its batch: a row gave null"):
        store.join([{"x": float(n), "text": "", "event_time": AT} for n in range(3_000)], "v:y")


def test_rows_that_the_caller_may_not_read_are_not_tried(store, project, monkeypatch):
    def forbid(*_):
        raise function_trials.Forbidden("not your table")

    store.apply(project())
    ingest(store)
    monkeypatch.setattr(function_trials, "check_source_readable", forbid)
    assert not finding_texts(store.plan(project(RANDOM_FOR_SKUS(""), ON_REQUESTS("g(text)"))))


def test_old_markers_are_pruned(store, project, tmp_path):
    store.apply(project())
    marker = tmp_path / "home/run/function-trials/old"
    marker.parent.mkdir(parents=True)
    marker.touch()
    os.utime(marker, (0, 0))
    store.plan(project("@f.function\ndef g(x: float) -> float: return -x", ON_REQUESTS("g(x)")))
    assert not marker.exists()
