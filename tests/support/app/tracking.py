"""A stand-in for MLflow's server."""

from __future__ import annotations

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

RUN = {
    "info": {"run_id": "a1", "experiment_id": "7", "run_name": "wise-owl", "status": "FINISHED",
             "start_time": 1_000, "end_time": 61_000},
    "data": {"metrics": [{"key": "auc", "value": 0.75}], "params": [{"key": "eta", "value": "1"}]},
}  # fmt: skip


class Server:
    """Answers as MLflow's server does, and notes what it was asked."""

    def __init__(self) -> None:
        self.asked: list[tuple[str, str]] = []
        self.app = Starlette(routes=[Route("/{path:path}", self.answer, methods=["GET", "POST"])])

    async def answer(self, request: Request) -> Response:
        """The run, its experiment, or nothing."""
        assert "authorization" not in request.headers
        path = request.path_params["path"].removeprefix("api/2.0/mlflow/")
        self.asked.append((path, request.headers.get("x-mlflow-workspace", "")))
        known = {
            "runs/get": {"run": RUN},
            "runs/update": {"run_info": RUN["info"]},
            "experiments/get": {"experiment": {"name": "late flights"}},
        }
        return JSONResponse(known.get(path, {}))
