"""Runs of MLflow's clients, as the platform lists them."""

import tondo
from tondo.app.api.tracking.recording import record_finished_run
from tondo.app.installation.compose import open_platform


def test_a_nan_metric_is_listed_as_null():
    info = {"run_id": "a1", "status": "FINISHED", "start_time": 1_000}
    metrics = [{"key": "auc", "value": 0.75}, {"key": "loss", "value": "NaN"}]
    record_finished_run(
        open_platform(), "shop", {"info": info, "data": {"metrics": metrics}}, "fraud"
    )
    assert [run["metrics"] for run in tondo.open().runs()] == [{"auc": 0.75, "loss": None}]
