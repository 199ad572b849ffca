"""Builds models to import, and serves them or returns the refusal."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import joblib
import pandas as pd
import pytest
from skl2onnx import convert_sklearn
from sklearn.preprocessing import OneHotEncoder

from tests.support.training.generated_models import Case, draw_rows
from tests.support.training.model_checks import imported, in_a_batch, table_of
from tondo.features.errors import TondoError

OWN, FAMILY = draw_rows(1, is_family=False), draw_rows(2, is_family=True)
OWN = OWN.astype({"amount": float, "price": float, "items": int, "store": int, "stamp": int})
LATE = (OWN["items"] + 4 * OWN["city"].isna() + 4 * (OWN["city"] == "lima") > 5).to_numpy()
TREES = {"n_estimators": 5, "n_jobs": 1, "random_state": 0}
ONE_HOT = OneHotEncoder(handle_unknown="ignore")


def case_of(model: Any, file: Path, fields: list[str], answer: str = "probability") -> Case:
    """Saves a model, or the bytes of its file, for a family with these fields."""
    if isinstance(model, bytes):
        file.write_bytes(model)
    elif file.suffix == ".joblib":
        joblib.dump(model, file)
    else:
        getattr(model, "booster_", model).save_model(file)
    return Case([], fields, FAMILY.assign(y=FAMILY["items"] > 5), answer, file=file)


def served(case: Case, rows: pd.DataFrame) -> tuple[str, list[float]]:
    """The framework that serves a case, and its answers for some rows."""
    package = imported(case, case.file.parent)
    table = table_of(rows.astype(object).where(rows.notna(), None), case.fields, "form__")
    return package.manifest.framework, in_a_batch(package, table)


def refusal(case: Case) -> str:
    """The message and hint with which a case is refused."""
    with pytest.raises(TondoError) as refused:
        imported(case, case.file.parent)
    assert refused.value.hint
    return f"{refused.value.what} | {refused.value.hint}"


def as_text(rows: pd.DataFrame) -> pd.DataFrame:
    """Python's text of each value, which differs for 3 and 3.0, and for None and NaN."""
    return rows.map(str)


def exported(model: Any, inputs: list[Any], **options: Any) -> bytes:
    """A model as ONNX."""
    converted = convert_sklearn(model, initial_types=inputs, options=options or None)
    return bytes(converted.SerializeToString())
