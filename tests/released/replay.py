"""Runs steps in a project and collects their answers: ``replay PROJECT RECORDING ANSWERS``.

More homes can follow, with three paths each. They share the cost of importing the libraries.

A step is one line of text, whose first word says where it goes:

    tondo ARGUMENTS              a command
    store METHOD {JSON}          a method of ``tondo.open()``, with keyword arguments
    api METHOD PATH [BODY]       a request to the control API; ``@NAME`` as the body sends a file
    service METHOD PATH [BODY]   a request to the prediction service
    gateway METHOD PATH [BODY]   a request to the gateway
    follower METHOD PATH [BODY]  a request to the follower, which is cut off from the platform
    sync                         lets the follower catch up with the platform
    load FILE {JSON}             a request to an exported file, through ``tondo.load``
    layers VIEW                  counts the entities in each layer of an online version
    uptime MINUTE                adds a minute of requests to the service levels
    adapter FAMILY               reads a LoRA adapter, and converts it for llama.cpp
    topic SOURCE SIZE            reads a Kafka topic that has this many messages
    reconcile                    runs the control loop
    cat FILE                     reads a CSV, Parquet or JSON file that an earlier step wrote

``$FILE`` stands for the id of the file that was last sent to the control API.
"""

from __future__ import annotations

import asyncio
import csv
import gc
import io
import json
import os
import shlex
import sys
import time
import traceback
from collections.abc import Iterable, Mapping
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import fields, is_dataclass
from datetime import datetime
from itertools import groupby
from pathlib import Path
from typing import Any, TypedDict
from unittest.mock import patch

import httpx
import pyarrow.parquet as pq

import tondo
from tests.released import internals, internals_v4

SERVERS = {
    "api": internals.control_api,
    "follower": internals_v4.follower_service,
    "gateway": internals.gateway,
    "service": internals.prediction_service,
}
_real_time_ns = time.time_ns


class Outcome(TypedDict):
    """The exit code or HTTP status of a step, its answer, and what it wrote to standard error."""

    status: int
    answer: Any
    log: str


def set_clock(now: str) -> None:
    """Lets this process's clock run on from a time, since windows and budgets depend on it."""
    offset = int(datetime.fromisoformat(now).timestamp()) * 10**9 - _real_time_ns()
    time.time_ns = lambda: _real_time_ns() + offset


def enter(project: Path) -> None:
    """Works in a project, with its home and default settings."""
    for name in [name for name in os.environ if name.startswith("TONDO_")]:
        del os.environ[name]
    os.environ["TONDO_HOME"] = str(project / ".tondo")
    os.environ["LOGNAME"] = "root"  # the audit log names the user
    os.chdir(project)


def run_steps(steps: Iterable[str], keys: Mapping[str, str], request_prefix: str) -> list[Outcome]:
    """Runs steps in order.

    A server stays up for consecutive requests, which use its key and the ids ``PREFIX-0``, ...
    """
    outcomes = []
    for target, group in groupby(steps, key=lambda step: step.split()[0]):
        requests = [step.partition(" ")[2] for step in group]
        if target in SERVERS:
            outcomes += asyncio.run(_send_all(target, requests, keys[target], request_prefix))
        else:
            outcomes += [_run(target, request) for request in requests]
    return outcomes


def _run(target: str, request: str) -> Outcome:
    out, err = io.StringIO(), io.StringIO()
    status, answer = 0, None
    with redirect_stdout(out), redirect_stderr(err):
        try:
            if target == "tondo":
                status = internals.run_command(shlex.split(request))
                answer = _parse(out.getvalue())
            else:
                answer = _call(target, request)
        except Exception:
            status = 1
            traceback.print_exc()
    return Outcome(status=status, answer=answer, log=err.getvalue())


_RENAMED = {"home": "overview", "next": "next_command"}
"""Methods that early recordings called by names which the released manual does not have."""


def _call(target: str, request: str) -> Any:
    name, _, argument = request.partition(" ")
    match target:
        case "store":
            result = getattr(tondo.open(), _RENAMED.get(name, name))(**json.loads(argument or "{}"))
            if is_dataclass(result):
                return {field.name: None for field in fields(result)}
            return result.to_pylist() if hasattr(result, "to_pylist") else result
        case "load":
            with tondo.load(name, trust=Path("../cafe/signing-key").read_text()) as model:
                answer = model.predict_raw(json.loads(argument), explain=True)
                about = [model.family, model.version, model.signer, model.exported_at]
                return {**answer, "attributes": about, "described": model.describe()}
        case "sync":
            return internals_v4.sync_follower()
        case "layers":
            return internals_v4.layer_sizes(name)
        case "uptime":
            return internals_v4.report_uptime(int(name))
        case "adapter":
            return internals_v4.read_adapter(name)
        case "topic":
            return internals.consume_topic(name, int(argument))
        case "reconcile":
            return internals.reconcile()
        case "cat" if name.endswith(".csv"):
            rows = csv.DictReader(Path(name).read_text().splitlines())
            return [{column: _parse(cell) for column, cell in row.items()} for row in rows]
        case "cat" if name.endswith(".parquet"):
            return pq.read_table(name).to_pylist()
        case "cat":
            return json.loads(Path(name).read_text())
    raise ValueError(f"unknown step: {target}")


async def _send_all(
    server: str, requests: Iterable[str], key: str, request_prefix: str
) -> list[Outcome]:
    outcomes, file = [], ""
    async with (
        SERVERS[server]() as app,
        httpx.AsyncClient(
            transport=httpx.ASGITransport(app, raise_app_exceptions=False),
            base_url="http://127.0.0.1/api/v1" if server == "api" else "http://127.0.0.1",
            headers={"authorization": f"Bearer {key}", "content-type": "application/json"},
        ) as client,
    ):
        for number, request in enumerate(requests):
            method, path, body = [*request.replace("$FILE", file).split(" ", 2), ""][:3]
            content = Path(body[1:]).read_bytes() if body.startswith("@") else body.encode()
            headers = {"x-request-id": f"{request_prefix}-{number}"}
            if path.startswith("/v1/messages"):
                headers["anthropic-version"] = "2023-06-01"
            response = await client.request(method, path, content=content, headers=headers)
            answer = _parse(response.text)
            if server == "api" and isinstance(answer, dict):
                file = answer.get("file", file)
                if "work" in answer and method == "POST":
                    response = await client.get(f"/work/{answer['work']}?wait=60")
                    answer = {"started": answer, "finished": _parse(response.text)}
            outcomes.append(Outcome(status=response.status_code, answer=answer, log=""))
    return outcomes


def _parse(text: str) -> Any:
    try:
        return json.loads(text)
    except ValueError:
        return text.strip()


def _refuse_connections(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "socket.connect":
        raise RuntimeError(f"a step tried to connect to {arguments[1]}")


def main(project: Path, recording: Path, answers: Path) -> None:
    """Runs the steps of a recording, and writes their outcomes as JSON."""
    recorded = json.loads(recording.read_text())
    set_clock(recorded["now"])
    enter(project)
    with (
        internals.skip_port_checks(),
        # These are slow, and no answer depends on them.
        patch("os.fsync", lambda _: None),
        patch("matplotlib.figure.Figure.draw", lambda *_: None),
    ):
        outcomes = run_steps(
            [each["step"] for each in recorded["steps"]], recorded["keys"], "replayed"
        )
    answers.write_text(json.dumps(outcomes, default=str).replace(str(project), "PROJECT"))


if __name__ == "__main__":
    sys.addaudithook(_refuse_connections)
    gc.set_threshold(100_000)  # the default spends seconds on scanning imported objects
    paths = [Path(argument).resolve() for argument in sys.argv[1:]]
    for start in range(0, len(paths), 3):
        main(*paths[start : start + 3])
