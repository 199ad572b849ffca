"""Results that depend on their batch are caught by the trial, and again when they are computed."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pyarrow as pa
import pytest

from tests.support.features.function_sources import spec_from_source, temporary_functions
from tondo.features.batch.bad_value_remarks import SizeLimit, error_remarks, function_failure_cause
from tondo.features.user_code.calls import call_columns
from tondo.features.user_code.failures import FunctionUnavailable, RowFailure
from tondo.features.user_code.interception import intercepted
from tondo.features.user_code.trial import try_function

pytestmark = pytest.mark.thorough
FLOAT = ("float",)
ZERO_IF = "np.vectorize(lambda a: 0 if {} else a / 7)(x)".format


@pytest.fixture(autouse=True)
def _functions(tmp_path: Path) -> Iterator[None]:
    with temporary_functions(tmp_path):
        yield


@pytest.mark.parametrize(
    ("source", "container", "refusals"),
    [
        (ZERO_IF("a == 217"), "numpy", ["function-batch"]),
        (ZERO_IF("a == 0"), "numpy", ["function-batch"]),
        (ZERO_IF("a < 0") + ".astype(float)", "numpy", ["function-batch"]),
        ("x.where(x.map(x.value_counts()) < 50, 0)", "pandas", ["function-batch"]),
        ("np.vectorize(lambda a: a / 7 if a else 0, otypes=[float])(x)", "numpy", []),
        ("x.mask(x == 47.125).ffill()", "pandas", ["function-batch"]),
        ("x.mask(x == -9999).bfill()", "pandas", ["function-batch"]),
        ("[1 / v for v in x]", "list", []),
        ("os._exit(1) if min(x) < 0 or len(x) > 99 else x", "list", []),
    ],
)
def test_trial_of_unusual_batches(source: str, container: str, refusals: list[str]) -> None:
    spec = spec_from_source(source, "float", container)
    report = try_function(spec, FLOAT, [pa.array(range(200, 230))])
    assert ([each.code for each in report.refusals], report.warnings) == (refusals, [])


def test_every_call_outside_of_streams_is_checked() -> None:
    spec = spec_from_source(ZERO_IF("a == 0"), "float", "numpy")
    for count in (50_000, 2, 40, 5_000) * 3:
        call_columns(spec, FLOAT, [pa.array(np.arange(count) + 1)])
        with pytest.raises(FunctionUnavailable, match="depends on its batch"):
            call_columns(spec, FLOAT, [pa.array(np.arange(count))])
    with intercepted(None):
        call_columns(spec, FLOAT, [pa.array([0, 1])])


def test_one_batch_of_another_type_among_a_thousand_is_checked() -> None:
    spec = spec_from_source(
        ZERO_IF("7000 <= a < 7010 and x[0] == a"), "float", "numpy", batch_size=10
    )
    with pytest.raises(FunctionUnavailable, match="depends on its batch"):
        call_columns(spec, FLOAT, [pa.array(range(10_000))])


def test_a_frequent_row_is_checked_although_it_is_computed_once() -> None:
    spec = spec_from_source("[len(x) if v == 777 else v for v in x]", "float", "list")
    with pytest.raises(FunctionUnavailable, match="depends on its batch"):
        call_columns(spec, FLOAT, [pa.array([*range(2_000), *[777] * 2_000])])


@pytest.mark.parametrize(("delay_s", "expected"), [(0, range(32, 65)), (0.5, range(4, 6))])
def test_number_of_checked_rows(tmp_path: Path, delay_s: float, expected: range) -> None:
    log = tmp_path / "calls"
    source = f"""
        def run(x):
            if len(x) == 1:
                time.sleep({delay_s})
                open({str(log)!r}, "a").write(".")
            return x
    """
    call_columns(spec_from_source(source, "float", "numpy"), FLOAT, [pa.array(np.arange(1e6))])
    assert len(log.read_text()) in expected


def test_size_limit_is_suggested_only_if_no_function_failed() -> None:
    causes = {"v:y": (function_failure_cause("g"), SizeLimit("more than 10,000 distinct values"))}
    for name in ("g", "other"):
        (remark,) = error_remarks(causes, {"v:y": 1}, "1 row", failures={name: RowFailure("")})
        assert ("distinct values" in str(remark)) == (name == "other")
