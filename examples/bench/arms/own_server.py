"""Baseline: a typical hand-written scikit-learn server using FastAPI, pandas and joblib.

python -m tondo.examples.bench.arms.own_server MODEL PORT
"""

from __future__ import annotations

import sys
from typing import Any

import joblib
import pandas as pd
import uvicorn
from fastapi import FastAPI


def main(model: str, port: int) -> None:
    """Serves until the process exits."""
    pipeline, app = joblib.load(model), FastAPI()

    @app.post("/predict")
    def predict(row: dict[str, Any]) -> dict[str, float]:
        return {"probability": float(pipeline.predict_proba(pd.DataFrame([row]))[0, 1])}

    uvicorn.run(app, port=port, access_log=False, log_level="warning")


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
