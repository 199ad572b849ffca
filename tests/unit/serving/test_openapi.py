"""The OpenAPI document, and what a fuzzer finds that follows it into the real application."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path
from typing import Any

import pytest
import schemathesis
from hypothesis import HealthCheck, given, settings
from schemathesis.config import SchemathesisConfig
from schemathesis.generation import GenerationMode
from schemathesis.specs.openapi.checks import positive_data_acceptance

from tondo.serving.web.access import FileKeyValidator
from tondo.serving.web.routes import ROUTES
from tondo.serving.web.shell import PredictionApp

KEY = {"Authorization": "Bearer mine"}
ALL, ONE = "/openapi.json", "/v1/models/late/openapi.json"
# Parameters that a client, a proxy or a cache adds on its own are no mistake.
CONFIG = SchemathesisConfig.from_dict(
    {
        "generation": {"allow-extra-parameters": False},
        "checks": {"negative_data_rejection": {"expected-statuses": [400, 401, 404, 413]}},
    }
)


@pytest.fixture
def app(replica: Any, tmp_path: Path) -> PredictionApp:
    """The application of a replica that wants a key."""
    keys = tmp_path / "keys.json"
    digest = hashlib.sha256(b"mine").hexdigest()
    keys.write_text(json.dumps([{"name": "me", "sha256": digest}]))
    return PredictionApp(replica.predictor, FileKeyValidator(keys, replica.clock), replica.metrics)


def read(app: PredictionApp, path: str) -> Any:
    """The document as a client reads it, checked against the specification."""
    found = schemathesis.openapi.from_asgi(path, app, config=CONFIG, headers=KEY)
    found.validate()
    return found


def written(value: Any) -> Any:
    """Whole numbers without a fraction: to a schema 1e18 is an integer, but may be rounded."""
    if isinstance(value, dict):
        return {name: written(one) for name, one in value.items()}
    if isinstance(value, list):
        return [written(one) for one in value]
    return int(value) if isinstance(value, float) and value.is_integer() else value


def fuzz(operation: Any, mode: GenerationMode, examples: int) -> None:
    """Sends made-up requests that fit the document, or do not, and checks each answer against it.

    No schema can say that a tensor has as many values as its shape, so these may be refused.
    """
    vague = [positive_data_acceptance] if operation.path.endswith("/infer") else []

    @settings(max_examples=examples, suppress_health_check=list(HealthCheck))
    @given(operation.as_strategy(generation_mode=mode))
    def ask(case: Any) -> None:
        case.body = written(case.body)
        case.call_and_validate(headers=KEY, excluded_checks=vague)

    ask()


@pytest.mark.thorough
def test_every_route_is_in_the_document(app: PredictionApp) -> None:
    """All of them, and of one model those that name it."""
    told = read(app, ALL).raw_schema["paths"]
    assert {(path, method.upper()) for path, methods in told.items() for method in methods} == {
        (route.path, route.method) for route in ROUTES
    }
    told = read(app, ONE).raw_schema["paths"]
    assert {"/v1/models/late/predict", "/v2/models/late/versions/1/infer"} <= set(told)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("path", "mode", "examples"),
    [(ALL, GenerationMode.POSITIVE, 3), *((ONE, mode, 10) for mode in GenerationMode)],
)
@pytest.mark.hypothesis
def test_a_fuzzer_finds_nothing(
    app: PredictionApp, path: str, mode: GenerationMode, examples: int
) -> None:
    """What fits is answered as the document says, what does not is refused, nothing is a 5xx."""
    for found in read(app, path).get_all_operations():
        operation = found.ok()
        is_open = operation.definition.raw.get("security") == []
        if mode is GenerationMode.POSITIVE or not is_open:  # Those take nothing that can be wrong.
            fuzz(operation, mode, examples)
