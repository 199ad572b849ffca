"""Builds example prediction requests from a model's training set."""

from __future__ import annotations

import shlex
from typing import Any

import orjson
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.access.roles import Identity
from tondo.app.data.features import get_visible_training_set, load_version_plans
from tondo.app.errors import NotFound
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.serving.deployments.results import ExampleRequest
from tondo.features.definitions.horizon import FORECAST_TIME
from tondo.features.findings import Finding
from tondo.features.values.dtypes import DType, to_arrow
from tondo.training.gallery import ModelVersion


def predict_command(model: str, request: ExampleRequest) -> str:
    """Returns the ``tondo predict`` command line for a request."""
    body = orjson.dumps(request).decode()
    return f"tondo predict {shlex.quote(model)} --json {shlex.quote(body)}"


def build_example_request(
    platform: MetadataAndLake, caller: Identity, version: ModelVersion, part: str
) -> ExampleRequest:
    """Builds a JSON request from the keys and fields of the first training row.

    The values are null if the row is gone, or the caller may not read it.
    """
    schema = {"entities": version.inputs["entities"], "request": version.inputs["request"]}
    recommends = "item" in version.inputs
    if part or recommends:
        from tondo.training.package import load_package

        digest = version.package(part)
        manifest = load_package(platform.artifacts().path(digest), digest).manifest
        plan, filled = (
            manifest.full_plan,
            manifest.candidates.filled_columns if manifest.candidates else (),
        )
        for section, columns in (("entities", plan.key_columns), ("request", plan.request_columns)):
            schema[section] = {n: dtype for n, dtype in columns.items() if n not in filled}
    if "forecast" in version.inputs:  # a training row's time has passed
        for section, fields in schema.items():
            schema[section] = {n: dtype for n, dtype in fields.items() if n != FORECAST_TIME}
    types = {**schema["request"], **schema["entities"]}
    try:
        spine = get_visible_training_set(platform, caller, version.lineage.training_set).spine
        batch = next(pq.ParquetFile(spine).iter_batches(1))
        names = types.keys() & batch.schema.names
        row = {name: _cast_first_value(batch.column(name), types[name]) for name in names}
    except NotFound, OSError, StopIteration, LookupError:
        row = {}
    request: ExampleRequest = {
        "entities": {name: row.get(name) for name in schema["entities"]},
        "request": {n: row.get(n) for n in schema["request"] if n not in schema["entities"]},
    }
    if recommends:
        request["k"] = 10
    payload: ExampleRequest = orjson.loads(orjson.dumps(request, option=orjson.OPT_NON_STR_KEYS))
    return payload


def optional_field_remarks(platform: MetadataStores, version: ModelVersion) -> list[Finding]:
    """Mentions the event id. The example omits it, because a training row's id already counts."""
    with platform.gallery() as gallery:
        plans = load_version_plans(platform.artifacts(), gallery, (version.family, version.version))
    names = ", ".join(dict.fromkeys(name for plan in plans for name in plan.optional_columns))
    remark = f'if you push an event before its request, add its id ({names}) to "request"'
    return (
        [Finding("optional-event-id", f"{remark}, so that it counts once", subject=version.family)]
        if names
        else []
    )


def _cast_first_value(column: pa.Array, dtype: DType) -> Any:
    """Returns a column's first value cast to the request's type, or None if the cast fails."""
    try:
        return column.cast(to_arrow(dtype))[0].as_py(maps_as_pydicts="lossy")
    except pa.ArrowException:
        return None
