"""Each operation is the same wherever it is asked for."""

from __future__ import annotations

import inspect
from pathlib import Path
from typing import Any, get_origin

import pytest

from tests.conftest import Tondo
from tondo.app.access.roles import Identity, Role
from tondo.app.api.agents.tools import TOOLS
from tondo.app.api.application import build_app
from tondo.app.client.declarations import parameters_of
from tondo.app.client.http import HttpTransport
from tondo.app.client.store import Store
from tondo.app.data.features.operations import loading as loading_operations
from tondo.app.installation.compose import open_platform
from tondo.app.operations import files_and_work
from tondo.app.operations.declaring import Operation, is_body_model
from tondo.features.errors import BadInput
from tondo.serving.errors import Forbidden

OPERATIONS = {f"{t.operation.method} {t.operation.path}": t.operation for t in TOOLS.values()}
CALLS: dict[str, tuple[Any, ...]] = {
    "replay": ("s",),
    "resume": ("s",),
    "adapt": ("e",),
    "add_prompt": ("p", {"messages": []}),
    "aliases": ("f",),
    "predict_raw": ("m", {"entities": {}}),
    "write_backtest_predictions": ("r", "p.parquet"),
    "backfill": ("s", "2013-01-01"),
    "cancel_run": ("r",),
    "check": ("fraud",),
    "check_monitor": ("m",),
    "check_rollout": ("d",),
    "compare_models": ("f:1", "f:2"),
    "measure_difference": ("f:1", "f:2"),
    "compare_runs": ("f:1", "f:2"),
    "compress": ("f:1",),
    "create_key": ("ci",),
    "create_llm_key": ("ci",),
    "decide": ("e", "control", "better"),
    "delete": ("Project", "p"),
    "describe": ("spending",),
    "revoke_key": ("ci",),
    "revoke_llm_key": ("ci",),
    "experiment": ("e",),
    "example": ("m",),
    "explain": ("id",),
    "export_model": ("f:1", "f.tondo"),
    "follow_run": ("r",),
    "get": ("fraud", {"card": "a"}),
    "import_model": ("f", "m.onnx"),
    "ingest": ("payments", "p.csv"),
    "label": ("f:1",),
    "lineage": ("f:1",),
    "create_training_set": ("r.csv", "fraud"),
    "materialize": ("spending",),
    "derive": ("spending",),
    "model": ("f:1",),
    "predict": ("m", {"card": "a"}),
    "offline_views": ("fraud",),
    "preview": ("p.csv",),
    "promote": ("f:1",),
    "prompt": ("p",),
    "promote_prompt": ("p@1",),
    "quality": ("f",),
    "replay_deployment": ("d",),
    "rebuild": ("f:1",),
    "rebuild_set": ("0",),
    "resource": ("Project", "p"),
    "resources": ("Project",),
    "run": ("r",),
    "stats": ("spending",),
    "table_history": ("lake.payments",),
    "training_set": ("0",),
    "silence": ("Project/p", "1h"),
    "remove_follower": ("store-1",),
    "rollout": ("d",),
    "train": ("f",),
    "tune": ("f",),
    "undo": ("Project", "p"),
    "undo_prompt": ("p",),
    "write_join": ("r.csv", "fraud", "out.csv"),
    "write_predictions": ("f:1", "r.csv", "out.csv"),
}
"""Methods with arguments that they cannot do without."""
OTHERS = {
    "await_training",
    "backtest",
    "compare_curves",
    "curves",
    *("dataset", "read_table"),
    "deploy",
    "write_project",
    "join",
    "predict_rows",
    "start_training",
    *("create_set", "down", "restart", "up", "watch", "with_stored_names"),
    "write_report",
    "serve_llm",
    *("fitted_model", "importances", "partitions", "segments"),
    *("test_explanations", "test_inputs", "test_predictions"),
}
"""Methods that ask for nothing by themselves, or need a real answer."""
LOADING = {"GET /definitions"}
"""The methods of these load projects, and know their folders."""
ANSWERING = {
    "GET /models/{reference}/report",
    "GET /models/{reference}/evaluation",
    "POST /models/{reference}/test-rows",
    *("POST /values/inputs", "POST /values/rows", "GET /served/{model}/inputs"),
}
SENDING = {
    f"{o.method} {o.path}" for o in vars(files_and_work).values() if isinstance(o, Operation)
}
"""What methods that send or receive rows do by themselves."""


class Recorder(HttpTransport):
    """Notes which operations are asked for, with arguments that they take."""

    def __init__(self) -> None:
        self.asked: set[str] = set()

    def run(self, operation: Any, arguments: Any) -> Any:
        operation = operation.load()
        operation.signature.bind_partial(**arguments)
        for name, part in operation.parts.items():
            if is_body_model(part.annotation):
                part.annotation.model_validate(arguments[name])
        self.asked.add(f"{operation.method} {operation.path}")
        found = {
            "family": "f",
            "version": 1,
            "key": "k",
            "stored": "p@1",
            "phase": "Succeeded",
            "run": "r",
            "runs": [],
        }
        plan = {"changes": [{"action": "create"}], "findings": [], "position": 0}
        is_list = get_origin(operation.signature.return_annotation) is list
        return [] if is_list else {**found, "features": [], "total": 0, **plan}

    def run_long(self, operation: Any, arguments: Any, files: Any, advance: Any) -> Any:
        given = {n: str(file) for n, file in files.items() if file is not None}
        if given:
            many = {
                n: [file] if n in operation.route.file_lists else file for n, file in given.items()
            }
            arguments["request"] |= many
        return self.run(operation, arguments)

    def applied_views(self) -> Any:
        return ()

    def upload_model_code(self, *about: Any) -> None:
        pass

    def training_code(self, *about: Any) -> str:
        return "r"


def test_each_operation_has_a_method_and_a_route(tondo: Tondo) -> None:
    """A new one cannot be forgotten in an interface."""
    recorder = Store(transport := Recorder())
    for name in {name for name in dir(Store) if not name.startswith("_")} - OTHERS:
        getattr(recorder, name)(*CALLS.get(name, ()))
    recorder.rollout("d", "pause", reason="x")
    recorder._is_adapter = lambda name: True
    recorder.rollout("a", "undo", reason="x")
    recorder.export_model("f:1", "m.tondo", features="all")
    recorder.write_predictions("f:1", "lake.rows", "lake.scores")
    assert transport.asked == OPERATIONS.keys() - LOADING - SENDING - ANSWERING
    paths = build_app(open_platform()).openapi()["paths"]
    for each in OPERATIONS.values():
        route = paths[f"/api/v1{each.path}"][each.method.lower()]
        assert route["description"] == inspect.getdoc(each.function), each.name


@pytest.mark.parametrize(
    ("method", "request_name"),
    [
        *(("train", "Training"), ("tune", "Training"), ("tune", "Search")),
        *(("backtest", "Backtest"), ("promote", "_promote"), ("rollout", "_order_rollout")),
        ("search_features", "_search_features"),
    ],
)
def test_defaults_that_a_method_repeats_are_those_of_its_operation(method, request_name) -> None:
    """These spell out their parameters, most because their other keywords are a model's."""
    written = inspect.signature(getattr(Store, method)).parameters
    shared = [
        each
        for each in parameters_of(request_name)
        if each.name in written and not each.is_required and each.kind != "internal"
    ]
    shared = [
        each for each in shared if written[each.name].kind is not written[each.name].VAR_KEYWORD
    ]
    assert shared
    assert {each.name: written[each.name].default for each in shared} == {
        each.name: each.default for each in shared
    }


def test_a_wrong_call_fails_as_for_any_function() -> None:
    store = __import__("tondo").open()
    with pytest.raises(TypeError, match=r"Store\.prune_models\(\) got an unexpected keyword"):
        store.prune_models(kep=3)
    with pytest.raises(TypeError, match="missing a required argument: 'reference'"):
        store.write_report()


def test_a_bad_body_is_refused_here_as_there() -> None:
    """The message names the field."""
    store = __import__("tondo").open()
    assert [row["kind"] for row in store.alerts()] == ["unchecked"]
    with pytest.raises(BadInput, match="order: Input should be"):
        store.rollout("returns", "stop", reason="x")


def test_rows_go_only_into_tables_of_applied_sources(applied: Path) -> None:
    """Definitions that are sent along could name the table of another project."""
    platform, who = open_platform(), Identity("key:s", {"shop": Role.OWNER, "garden": Role.VIEWER})
    source = __import__("tondo").open().resource("Source", "payments")
    request = {"rows": ["paid.csv"], "definitions": [source]}
    with pytest.raises(Forbidden, match="needs the operator role"):
        loading_operations.ingest.call(
            platform, who, source="payments", request=request, advance=print
        )
    assert "lake.payments" not in {table["table"] for table in __import__("tondo").open().tables()}
