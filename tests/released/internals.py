"""Runs the servers of an installation in this process, without Ray or a Kafka broker.

Only this module and ``internals_v4.py`` give the steps access to internal modules. When those move,
update the imports; the recorded files never change.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AbstractContextManager, asynccontextmanager, closing
from dataclasses import asdict
from importlib import import_module
from typing import Any
from unittest.mock import Mock, patch

from tondo.app.installation.compose import open_platform

FIRST_MESSAGE_AT = 1_798_243_200_000_000
"""2026-12-26T00:00:00Z, in µs."""


def run_command(arguments: Sequence[str]) -> int:
    """Runs ``tondo`` and returns its exit code."""
    from tondo.app.cli import run

    return run(arguments)


def skip_port_checks() -> AbstractContextManager[Any]:
    """Keeps ``tondo doctor`` from probing the ports of this machine."""
    return patch("tondo.app.monitoring.diagnostics.service.doctor.is_port_free", return_value=True)


def command_tree() -> Any:
    """The root of the command line, as a Click group."""
    import typer

    from tondo.app.cli import app

    return typer.main.get_command(app)


def file_format_options() -> list[str]:
    """The keywords that describe how a file is written."""
    from tondo.app.operations.requests import Written

    return [*Written.model_fields]


def remote_class() -> type[Any]:
    """The class of what ``tondo.connect()`` returns."""
    from tondo.app.client.store import Store

    return Store


def unexported_classes() -> dict[str, type[Any]]:
    """The classes of objects that programs receive but never import, by their usual name."""
    from tondo.app.client.display import Listing
    from tondo.app.client.summarized import ComparisonListing, SummarizedBacktest, SummarizedRun
    from tondo.app.projects.apply.client import PendingChange
    from tondo.training.dataset import Dataset, Split, TrainingFrame
    from tondo.training.steps import RunContext

    return {
        "backtest": SummarizedBacktest,
        "change": PendingChange,
        "comparison": ComparisonListing,
        "context": RunContext,
        "context.frame": TrainingFrame,
        "dataset": Dataset,
        "dataset.test": Split,
        "listing": Listing,
        "run": SummarizedRun,
    }


def model_parameters() -> dict[str, Mapping[str, Any]]:
    """The default ``parameters`` of the frameworks for which Tondo defines them."""
    from tondo.training.language.settings import LanguageSettings
    from tondo.training.trainers.settings import NETWORK_DEFAULTS

    return {**NETWORK_DEFAULTS, "language": asdict(LanguageSettings())}


def setting_variables() -> dict[str, str]:
    """The key of each setting, by its environment variable."""
    from tondo.app.installation.settings import variables

    return variables()


def resource_schemas() -> dict[str, Any]:
    """The JSON Schema of the spec of each kind that users write in YAML."""
    from tondo.app.catalog.resources import YAML_KINDS
    from tondo.app.catalog.specs import SPEC_TYPES

    return {kind: SPEC_TYPES[kind].model_json_schema() for kind in YAML_KINDS}


def gateway_config_keys(config: Mapping[str, Any]) -> set[tuple[str, str]]:
    """Every key that the gateway looks for in a configuration, with the path of its section."""
    from tondo.genai_gateway.config import read_config
    from tondo.genai_gateway.reading import FieldReader

    keys = set()

    def traced(method: Any) -> Any:
        def read(fields: FieldReader, name: str, *args: Any, **kwargs: Any) -> Any:
            keys.add((fields.where, name))
            return method(fields, name, *args, **kwargs)

        return read

    names = {
        "any",
        "each",
        "flag",
        "inner",
        "integer",
        "items",
        "mapping",
        "named",
        "number",
        "text",
    }
    readers = {name: traced(method) for name, method in vars(FieldReader).items() if name in names}
    with patch.multiple(FieldReader, **readers):
        read_config(config)
    return keys


def service_routes() -> list[str]:
    """The methods and paths of the prediction service, and of ``tondo serve``."""
    from tondo.serving.web.routes import ROUTES
    from tondo.serving.web.server import _METRICS_PATH

    return [*(f"{route.method} {route.path}" for route in ROUTES), f"GET {_METRICS_PATH}"]


def gateway_routes() -> list[str]:
    """The methods and paths of the gateway."""
    from tondo.genai_gateway.errors import GatewayError
    from tondo.genai_gateway.http import PATH_PREFIX
    from tondo.genai_gateway.surfaces import registry

    routes = [f"POST {PATH_PREFIX}{path}" for path in registry._POST_ENDPOINTS]
    for path in ("/health", "/healthz", "/v1/models", "/v1/models/{model}"):
        try:
            registry.resolve_endpoint("GET", path)
        except GatewayError:
            continue
        routes.append(f"GET {PATH_PREFIX}{path}")
    return routes


def control_api_app() -> Any:
    """The control API, as an ASGI application."""
    from tondo.app.api.application import build_app

    return build_app(open_platform())


@asynccontextmanager
async def control_api() -> AsyncIterator[Any]:
    """Runs the control API."""
    yield control_api_app()


@asynccontextmanager
async def prediction_service() -> AsyncIterator[Any]:
    """Runs a replica with the models that the home says it should serve."""
    from tondo.app.cluster.lifecycle.service.replica import create_replica

    with closing(create_replica(open_platform(), Mock())) as replica:
        replica.start()
        yield replica.http


@asynccontextmanager
async def gateway() -> AsyncIterator[Any]:
    """Runs a replica of the gateway."""
    from tondo.app.installation.gateway_home import LlmHome
    from tondo.app.serving.llm.service.assembly import create_gateway_app
    from tondo.genai_gateway.clock import SystemClock
    from tondo.genai_gateway.money.sqlite import SqliteLedger

    platform = open_platform()
    with closing(SqliteLedger(SystemClock(), LlmHome.of(platform).ledger)) as ledger:
        app = create_gateway_app(platform, "replica", ledger, Mock())
        try:
            yield app
        finally:
            await app.close()


def reconcile() -> None:
    """Runs the control loop against an in-memory cluster, which saves what replicas serve."""
    from tondo.app.catalog.deployment_status import ValidationVerdict
    from tondo.app.cluster.lifecycle.service.loop.plane import ControlPlane
    from tondo.app.cluster.lifecycle.service.loop.world import MemoryClusterRuntime

    platform = open_platform()
    plane = ControlPlane(
        platform.catalog_writer("control"),
        platform.gallery_writer("control"),
        platform.artifacts(),
        MemoryClusterRuntime(),
        lambda family, candidate: ValidationVerdict(),
        clock=platform.clock,
        state_file=platform.home.serving_state,
    )
    with closing(plane):
        plane.step()
        plane.step()


def add_prompt_evaluation(prompt: str) -> None:
    """Stores scores for the first version of a prompt, as ``tondo llm evaluate`` does."""
    from tondo.app.serving.llm.service.assembly import open_run_store

    platform = open_platform()
    runs = open_run_store(platform)
    run_class = import_module(type(runs).__module__).EvaluationRun  # moved between releases
    runs.add(run_class(prompt, 1, "measure", platform.clock.now(), (1.0, 0.5), 0, "echo"))


class FakeTopic:
    """Stands in for the Kafka client of a topic with one partition and ``size`` visits."""

    def __init__(self, size: int) -> None:
        self.size = size
        self.started_at = self.offset = 0

    def describe(self) -> tuple[str, int]:
        """The id of the topic and the number of its partitions."""
        return "topic-id", 1

    def ends(self, partition: int) -> tuple[int, int]:
        """The first offset and the end."""
        return 0, self.size

    def reached(self) -> dict[int, int]:
        """Nothing, as there are no transactions."""
        return {}

    def go_to(self, positions: Mapping[int, int]) -> None:
        """Seeks to an offset."""
        self.started_at = self.offset = positions[0]

    def read(self, limit: int, seconds: float) -> list[Any]:
        """The remaining messages."""
        message = import_module("tondo.features.stream.topics.conversion").KafkaMessage
        offsets, self.offset = range(self.offset, self.size), self.size
        messages = []
        for offset in offsets:
            visit = {"visit": f"v{offset}", "customer": "c1", "visited_at": "2026-12-26T00:00:00Z"}
            value = json.dumps(visit).encode()
            messages.append(message(0, offset, FIRST_MESSAGE_AT + offset, False, b"", value))
        return messages

    def is_at_end(self) -> bool:
        """Whether every message has been read."""
        return self.offset == self.size

    def show(self, positions: Mapping[int, int]) -> None:
        """Ignores committed offsets, so that only the home knows the position."""

    def close(self) -> None:
        """Does nothing."""


def consume_topic(source_name: str, size: int) -> dict[str, int]:
    """Reads a source's topic to its end, and processes the new events."""
    feeds = import_module("tondo.app.data.streams.service.feeds")
    from tondo.app.data.streams.service.processors import open_local_processors

    platform, topic = open_platform(), FakeTopic(size)
    (source,) = (each for each in platform.library().sources() if each.name == source_name)
    with (
        patch.object(feeds, "kafka_topic", return_value=topic),
        closing(feeds.open_feed(str(platform.home.root), 0, source)) as feed,
    ):
        copied = feed.step()
    for processor, end in open_local_processors(platform, source):
        processor.catch_up(end, 0)
        processor.land()
    return {"startedAt": topic.started_at, "copied": copied}
