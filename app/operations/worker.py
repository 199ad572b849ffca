"""Runs an operation in a separate process.

``python -m tondo.app.operations.worker FOLDER`` reads a request from the folder. It writes progress
updates and the final result or error to the same folder.
"""

from __future__ import annotations

import logging
import os
import sys
from collections.abc import Mapping
from dataclasses import asdict, replace
from importlib import import_module
from pathlib import Path
from time import monotonic
from typing import Any

import orjson
from pydantic import BaseModel

from tondo.app.access.roles import Identity, Role, caller
from tondo.app.catalog.names import STORED
from tondo.app.installation.audit_log.record import current_operation_id
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.installation.jobs.files import write_error, write_progress, write_result
from tondo.app.installation.jobs.process_mark import mark_this_process
from tondo.app.installation.jobs.submitters import resolve_submitter, submitter_variables
from tondo.app.installation.jobs.work import REQUEST_FILE, OperationStore, entry_file_path
from tondo.app.installation.operating_system import volunteer_for_oom_kill
from tondo.app.operations.declaring import (
    AnyOperation,
    NewFile,
    current_interface,
    file_fields,
    is_body_model,
    validate_body,
)
from tondo.app.operations.results import StartedWork
from tondo.app.operations.route import ROWS_FIELD
from tondo.features.system.fast_imports import collect_garbage_rarely
from tondo.features.system.progress import ProgressCallback

_PROGRESS_INTERVAL_S = 0.2
"""The minimum interval between progress updates."""


def start_operation(
    platform: Platform, who: Identity, operation: AnyOperation, **arguments: Any
) -> Any:
    """Runs an operation. If it is long-running, starts it and returns a ``work`` id to poll.

    File arguments are the ids of the caller's uploads.
    """
    store = OperationStore(platform.home.work)
    with operation.audit_errors(platform, who, arguments):
        values = {name: _resolve_uploads(store, who, value) for name, value in arguments.items()}
    if not operation.is_long_running:
        return operation.run(platform, who, **values)
    json_arguments = {name: _to_json(value) for name, value in values.items()}
    request = {
        "module": operation.function.__module__,
        "operation": operation.name,
        "arguments": json_arguments,
        "who": asdict(who),
        "interface": current_interface.get(),
        "variables": submitter_variables(resolve_submitter(platform, who, who.project)),
    }
    with operation.audit_errors(platform, who, arguments):
        return StartedWork(work=store.begin(who.name, platform.home.root, request))


def _resolve_uploads(store: OperationStore, identity: Identity, value: Any) -> Any:
    """Replaces the upload ids in a request body with file paths."""
    if not isinstance(value, BaseModel):
        return value
    paths: dict[str, Any] = {}
    for name in file_fields(type(value)):
        file_ids = getattr(value, name)
        resolve_upload = store.rows if name == ROWS_FIELD else store.file
        if isinstance(file_ids, list):
            paths[name] = [str(resolve_upload(identity.name, file_id)) for file_id in file_ids]
        elif file_ids:
            paths[name] = str(resolve_upload(identity.name, file_ids))
    return value.model_copy(update=paths)


def _to_json(value: Any) -> Any:
    is_body = isinstance(value, BaseModel)
    return value.model_dump(by_alias=True, exclude_unset=True) if is_body else value


def main(folder: Path) -> int:
    """Runs the request stored in ``folder``, and returns the exit code."""
    volunteer_for_oom_kill()  # rather than a replica
    request = orjson.loads((folder / REQUEST_FILE).read_bytes())
    if variables := request.pop("variables", {}):  # model code also runs as the caller
        os.environ.update(variables)
        mark_this_process()
    current_interface.set(request.pop("interface", ""))
    try:
        write_result(folder, _run_request(folder, **request))
    except Exception as error:
        logging.exception("%s failed", request["operation"])
        write_error(folder, error)
        return 1
    return 0


def _run_request(
    folder: Path, module: str, operation: str, arguments: dict[str, Any], who: Mapping[str, Any]
) -> Any:
    target_operation: AnyOperation = getattr(import_module(module), operation)
    roles = {name: Role(role) for name, role in who["roles"].items()}
    identity = Identity(who["name"], roles, who["project"])
    caller.set(identity)
    current_operation_id.set(folder.name)
    file_type = next(
        (a["type"] for a in arguments.values() if isinstance(a, dict) and "type" in a), ""
    )
    for name, parameter in target_operation.signature.parameters.items():
        if parameter.annotation is NewFile:
            arguments[name] = str(entry_file_path(folder, f"{operation}.{file_type or 'parquet'}"))
    for name, parameter in target_operation.parts.items():
        if is_body_model(parameter.annotation):
            arguments[name] = validate_body(parameter.annotation, arguments[name])
    if target_operation.is_long_running:
        arguments["advance"] = _progress_reporter(folder)
    return target_operation.run(replace(open_platform(), project=STORED), identity, **arguments)


def _progress_reporter(folder: Path) -> ProgressCallback:
    """Returns a throttled callback that writes progress to ``folder``."""
    last_update = -_PROGRESS_INTERVAL_S

    def report_progress(step: str, completed_count: int, total: int) -> None:
        nonlocal last_update
        if monotonic() - last_update >= _PROGRESS_INTERVAL_S:
            write_progress(folder, step, completed_count, total)
            last_update = monotonic()

    return report_progress


if __name__ == "__main__":
    collect_garbage_rarely()
    sys.exit(main(Path(sys.argv[1])))
