"""Operations that read online feature values."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from typing import Annotated

from pydantic import Field

from tondo.app.access.roles import Identity, Role
from tondo.app.data.features.results.online import OnlineRows, OnlineValues
from tondo.app.data.features.service import online
from tondo.app.data.features.service.caller_features import resolve_caller_plan
from tondo.app.data.features.service.ingest import read_request_rows
from tondo.app.errors import usage
from tondo.app.installation.compose import Platform
from tondo.app.operations.declaring import Scope, operation
from tondo.app.operations.fields import AppliedFeatures, Request, Row, Time, doc
from tondo.app.operations.reading import name_features, returns_data
from tondo.app.operations.requests import parse_optional_time
from tondo.features.definitions.plan import ServicePlan
from tondo.features.findings import Finding
from tondo.features.findings.results import with_findings
from tondo.serving.inputs.body import MAX_ROWS
from tondo.serving.inputs.plan import request_shape
from tondo.serving.results import RequestInputs


class Selection(Request):
    """A request that names applied features."""

    features: AppliedFeatures


class Values(Selection):
    """A request for one entity's online features."""

    keys: Annotated[Row, doc('The entity keys, such as `{"user_id": 7}`.')] = {}
    request: Annotated[Row, doc("The values of request fields.")] = {}
    at: Annotated[Time | None, doc("Read the values as of this time. Default: now.")] = None
    explain: Annotated[bool, doc("Show where each value came from.")] = False
    text: Annotated[bool, doc("Parse keys and request fields from strings.")] = False


class ValuesRow(Request):
    """The entity keys and request fields of one row."""

    entities: Row = {}
    request: Row = {}


class RowValues(Selection):
    """A request for the online features of several rows."""

    rows: Annotated[list[ValuesRow], Field(min_length=1, max_length=MAX_ROWS)]
    at: Annotated[Time | None, doc("Read the values as of this time. Default: now.")] = None
    explain: Annotated[bool, doc("Show where each value came from.")] = False


@operation(
    "POST",
    "/values",
    Role.VIEWER,
    Scope.CHOSEN,
    changes=False,
    python="_get(service=features, keys)",
)
@returns_data("look up")
def read_values(platform: Platform, who: Identity, request: Values) -> OnlineValues:
    """Returns one entity's online feature ``values`` and their ``states``."""
    row = ValuesRow.model_construct(entities=request.keys, request=request.request)
    (values,), findings = _read(platform, who, request, [row])
    return with_findings(values, findings)


@operation(
    "POST",
    "/values/rows",
    Role.VIEWER,
    Scope.CHOSEN,
    changes=False,
    python="_get_rows(service=features, rows)",
)
@returns_data("look up")
def read_row_values(platform: Platform, who: Identity, request: RowValues) -> OnlineRows:
    """Returns the online feature ``values`` and their ``states`` for up to 10,000 rows."""
    rows, findings = _read(platform, who, request, request.rows)
    result: OnlineRows = {"rows": rows}
    return with_findings(result, findings)


@operation(
    "POST",
    "/values/inputs",
    Role.VIEWER,
    Scope.CHOSEN,
    changes=False,
    python="_feature_inputs(service=features)",
)
def feature_inputs(platform: Platform, who: Identity, request: Selection) -> RequestInputs:
    """Returns the entity keys and request fields that features read, with their types."""
    library = platform.library()
    with usage():
        plan = resolve_caller_plan(platform, who, library, request.features)
    fields = {n: dtype for n, dtype in plan.request_columns.items() if n not in plan.key_columns}
    fields |= plan.optional_columns
    return {
        **request_shape(plan).inputs("", platform.clock.now()),
        "entities": dict(plan.key_columns),
        "request": fields,
        "optional": [*plan.optional_columns],
    }


def _read(
    platform: Platform, who: Identity, request: Values | RowValues, rows: Sequence[ValuesRow]
) -> tuple[list[OnlineValues], list[Finding]]:
    library = platform.library()
    with usage():
        timestamp = parse_optional_time(request.at)
        plan = resolve_caller_plan(platform, who, library, request.features)
        pairs = ((row.entities, row.request) for row in rows)
        inputs = read_request_rows(
            plan, pairs, is_text=isinstance(request, Values) and request.text
        )
    name_features(platform, plan, "", is_service=":" not in request.features)
    results = online.read_online_features(platform, plan, inputs, timestamp, request.explain)
    missing = [name for name in plan.key_columns if any(name not in r.entities for r in rows)]
    return results, [*_findings(platform, plan, missing, results)]


def _findings(
    platform: Platform,
    plan: ServicePlan,
    missing_keys: Collection[str],
    results: Sequence[OnlineValues],
) -> Iterator[Finding]:
    for name in missing_keys:
        message = f"key {name} is missing: features that depend on it are absent"
        yield Finding("missing-key", message, subject=name)
    if any("error" in result["states"].values() for result in results):
        for view in online.unmaterialized_views(platform.online(), plan):
            message = f"{view} is not online yet: tondo features materialize {view}"
            yield Finding("not-online", message, subject=view)
