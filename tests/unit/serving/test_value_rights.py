"""A key for a model gets predictions. Stored values need the right to the model's features."""

from __future__ import annotations

import asyncio
import json
from dataclasses import replace

import pytest

from tests.support.serving.fallback import PATH, broken, serve
from tests.support.serving.several_answers import serving
from tests.support.serving.surfaces_alike import table
from tests.support.serving.tables import ARROW
from tests.unit.conftest import ANSWER, BODY, PLAN, flights_plan
from tondo.app.access.keys import KeyFile
from tondo.features.durations import SECOND
from tondo.features.errors import DamagedData
from tondo.features.language.expressions import Col
from tondo.serving.predictor import Loaded
from tondo.serving.web.access import FileKeyValidator
from tondo.training.package import MatrixColumn
from tondo.training.package.conversions import Conversion
from tondo.training.package.input_checks import with_row_checks

FEATURES = f"features/{PLAN.service}"


def authorize(replica, tmp_path, name, *only, projects=()):
    """Returns the headers of a new key, which the replica accepts."""
    path, subjects = tmp_path / "keys.json", {"models/late": "shop", "models/simple": "garden"}
    secret = KeyFile(path, replica.clock).create(name, only, projects=projects)
    replica.app.handler.keys = FileKeyValidator(path, replica.clock, lambda: subjects)
    return [(b"authorization", f"Bearer {secret}".encode())]


@pytest.mark.parametrize("is_arrow", [False, True])
def test_an_explanation_needs_the_features(replica, tmp_path, is_arrow):
    headers = authorize(replica, tmp_path, "app", "models/late")
    if is_arrow:
        headers.append((b"content-type", ARROW.encode()))
    body = table(**BODY["entities"], **BODY["request"]) if is_arrow else BODY
    status, _, problem = replica.ask(PATH, body, headers=headers, query=b"explain=1")
    assert (status, problem["hint"].endswith(f"models/late --only {FEATURES}")) == (403, True)
    headers = authorize(replica, tmp_path, "both", "models/late", FEATURES)
    assert replica.ask(PATH, headers=headers, query=b"explain=1")[2]["provenance"]


@pytest.mark.parametrize(("more", "is_explained"), [((), False), (("features/other",), True)])
def test_a_fallback_with_other_features_needs_those(replica, tmp_path, more, is_explained):
    serve(replica, fallback="simple")
    broken(replica)
    object.__setattr__(replica.predictor.model("simple"), "plan", replace(PLAN, service="other"))
    headers = authorize(replica, tmp_path, "app", "models/late", FEATURES, *more)
    status, _, response = replica.ask(PATH, headers=headers, query=b"explain=1")
    assert (status, "provenance" in response) == (200, is_explained)


@pytest.mark.parametrize(("more", "has_categories"), [((), False), ((FEATURES,), True)])
def test_metadata_has_categories_only_with_the_features(tmp_path, more, has_categories):
    replica = serving(tmp_path)
    headers = authorize(replica, tmp_path, "app", "models/late", *more)
    status, _, metadata = replica.ask("/v2/models/late", method="GET", headers=headers)
    assert (status, "near" in json.dumps(metadata)) == (200, has_categories)


def test_an_imported_models_error_does_not_quote_a_stored_value():
    feature = Col(PLAN.outputs[0])
    column = MatrixColumn("delay", feature, conversion=Conversion(feature, "uint8"))
    with pytest.raises(DamagedData, match="delay has a number that does not fit"):
        with_row_checks(flights_plan(), [column], list)([[4711.0, *ANSWER[1:]]])


def test_lists_and_probes_name_no_other_projects_models(replica, tmp_path):
    serve(replica)
    headers = authorize(replica, tmp_path, "app", "models/*", projects=["shop"])
    listed = replica.ask("/v1/models", method="GET", headers=headers)[2]["models"]
    assert [model["name"] for model in listed] == ["late"]
    replica.predictor.swap(Loaded({}, {}, frozenset({"simple"})))
    status, _, problem = replica.ask("/v2/health/ready", method="GET")
    assert (status, "simple" in str(problem)) == (503, False)


def test_a_revocation_ends_an_open_stream(replica, tmp_path):
    headers = [*authorize(replica, tmp_path, "app"), (b"content-type", b"application/x-ndjson")]
    sent, parts = [], [True, False]

    async def receive():
        if not (has_more := parts.pop(0)):
            KeyFile(tmp_path / "keys.json", replica.clock).revoke("app")
            replica.clock.advance(SECOND)
        line = json.dumps(BODY).encode() + b"\n"
        return {"type": "http.request", "body": line, "more_body": has_more}

    async def send(message):
        sent.extend(map(json.loads, message.get("body", b"").splitlines()))

    scope = {"type": "http", "method": "POST", "path": PATH, "query_string": b""}
    asyncio.run(replica.app({**scope, "headers": headers}, receive, send))
    assert [line.get("status") for line in sent] == [None, 401]
