"""No route or tool of any server returns a project's values to a caller without the right.

The calls are generated from the servers' route tables, so a new route is covered without an edit.
"""

from __future__ import annotations

import re
import sys
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from tests.support.app.marker.arguments import Generator, values_of
from tests.support.app.marker.finding import has_marker
from tests.support.app.marker.servers import STAGES, Call, Servers, run_servers
from tests.support.app.marker.world import GUEST, VAULT, World, build
from tondo.app.access.keys import ensure_operator_key
from tondo.app.client.local import local_store

KEYS = {
    "revoked owner of the vault": {"role": "owner", "projects": [VAULT]},
    "the vault's key for events": {"name": f"{VAULT}/events", "only": ["sources/*"]},
    "the vault's key for predictions": {"name": f"{VAULT}/scores", "only": ["models/*"]},
    "key for another model": {"only": ["models/other", "features/other"]},
    "the guest's key": {"name": f"{GUEST}/all", "only": ["models/*", "features/*", "sources/*"]},
    "follower of another deployment": {"only": ["follow/other"]},
    "the guest's follower": {"name": f"{GUEST}/edge", "only": ["follow/*"]},
    **{
        f"guest {role}": {"role": role, "projects": [GUEST]}
        for role in ("viewer", "developer", "owner")
    },
}
CALLERS = ["no key", "the guest's gateway key", *KEYS]
WITH_VALUES = {
    "api GET /api/console/drift/{monitor}",
    "api GET /api/console/features/{view}",
    "api GET /api/console/predictions",
    "api GET /api/jobs/{job}/logs",
    "api GET /api/v1/description",
    "api GET /api/v1/models/{reference}/evaluation",
    "api GET /api/v1/models/{reference}/report",
    "api GET /api/v1/monitors/{monitor}/results",
    "api POST /api/v1/monitors/{monitor}/check",
    "api POST /api/v1/served/{model}/predictions",
    "api WS /api/jobs/{job}/logs/tail",
    "gateway POST /v1/chat/completions",
    "mlflow",
    "predictions POST /v1/features/{service}",
    "predictions POST /v1/models/{model}/predict",
    "tondo serve POST /v1/models/{model}/predict",
}
"""Routes that must show a marker, besides those that are declared with ``returns_data``."""
ONLY_SCORES = {
    "api POST /api/v1/models/{reference}/predictions",
    "tool models_predict_rows",
    *("tool data_rebuild_set", "tool models_export", "tool models_export_with_features"),
    "tool platform_backtest_predictions",
}
"""They return data, but only the caller's rows with scores, or the id of a file."""
NOT_SET_UP = re.compile(
    r"/enter$|sign-on|erasures/|experiment|/api/packages|PUT .*/following|/events$|/metrics$"
    r"|tondo serve POST /v1/features|gateway POST /v./(completions|embeddings|messages|rerank)"
)
"""Routes that need what this installation lacks, such as Ray, or that take no stored prompt."""


@dataclass(frozen=True, slots=True)
class Bench:
    """The calls, and the keys to send them with."""

    calls: list[Call]
    keys: dict[str, str]
    marked: set[str]
    """The routes that gave a rightful caller a marker."""
    answered: set[str]
    """The routes that a rightful caller has called with success."""


def create_keys(world: World) -> dict[str, str]:
    platform, keys = world.platform, {"no key": ""}
    for number, (caller, options) in enumerate(KEYS.items()):
        keys[caller] = platform.keys().create(**{"name": f"key-{number}", **options})
    platform.keys().revoke("key-0")
    keys["guest viewer"] += f" {VAULT}"
    keys["guest developer"] += f" {VAULT}"
    ensure_operator_key(platform.keys(), platform.home.operator_key)
    store = local_store(platform)
    return keys | {
        "operator": platform.home.operator_key.read_text().strip(),
        "owner": platform.keys().create("owner", role="owner", projects=[VAULT]),
        "client": platform.keys().create(f"{VAULT}/all", ["models/*", "features/*", "follow/*"]),
        "gateway": store.create_llm_key(VAULT, project=VAULT),
        "the guest's gateway key": store.create_llm_key(GUEST, project=GUEST),
    }


def rightful_key(route: str) -> str:
    if route.startswith("gateway"):
        return "gateway"
    if route.startswith(("api", "tool", "mlflow")) and "/following/" not in route:
        return "operator" if re.search("audit|erasure|followers", route) else "owner"
    return "client" if "/following/" in route else "operator"


def expects_marker(call: Call) -> bool:
    return call.returns_data or call.route in WITH_VALUES


def generate_calls(servers: Servers) -> list[Call]:
    work = {VAULT: servers.work[:1], GUEST: []}
    return servers.calls(tuple(values_of(servers.world, *each) for each in work.items()))


@pytest.fixture(scope="module")
def bench(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Bench]:
    folder = tmp_path_factory.mktemp("marker")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TONDO_HOME", str(folder / "home"))
        patch.setitem(sys.modules, "matplotlib", None)
        world = build(folder)
        keys = create_keys(world)
        with run_servers(world, keys["operator"]) as servers:
            join = next(c for c in generate_calls(servers) if c.route == "api POST /api/v1/joins")
            join.send(keys["owner"])  # so that the vault has a file
            calls, marked, answered = generate_calls(servers), set[str](), set[str]()
            for call in (each for each in calls if not each.changes):
                is_proven = call.route in (marked if expects_marker(call) else answered)
                if not is_proven:
                    reply = call.send(keys[rightful_key(call.route)])
                    marked |= {call.route} if any(map(has_marker, reply.contents)) else set()
                    answered |= {call.route} if reply.is_success else set()
            yield Bench(calls, keys, marked, answered)


@pytest.fixture
def tondo_home() -> None:
    """Keeps the module's installation."""


@pytest.mark.thorough
def test_rightful_callers_get_the_markers(bench: Bench) -> None:
    """Otherwise the calls would be wrong, and their refusals would prove nothing."""
    reads = [call for call in bench.calls if not call.changes]
    assert {call.route for call in reads} >= WITH_VALUES
    assert {call.route for call in reads if expects_marker(call)} - bench.marked == ONLY_SCORES
    unanswered = {call.route for call in reads} - bench.answered
    assert sorted(route for route in unanswered if not NOT_SET_UP.search(route)) == []


@pytest.mark.thorough
@pytest.mark.parametrize("caller", CALLERS)
@pytest.mark.parametrize("stage", STAGES)
def test_no_marker_reaches_a_caller_without_the_right(
    bench: Bench, stage: str, caller: str
) -> None:
    leaks = defaultdict[str, list[str]](list)
    for call in (each for each in bench.calls if each.stage == stage):
        # An owner passes every check of a role, and tools run the same operations as routes.
        if call.is_variant and (caller != "guest owner" or call.route.startswith("tool")):
            continue
        if any(map(has_marker, call.send(bench.keys[caller]).contents)):
            leaks[call.route].append(str(call.arguments)[:200])
    assert not leaks, "\n".join(f"{route}: {calls[:3]}" for route, calls in leaks.items())


def test_a_route_whose_request_cannot_be_generated_is_an_error() -> None:
    generator = Generator(({"view": ["payroll"]},), {})
    fields = {"view": {"type": "string"}, "shelf": {"type": "string"}}
    assert generator.generate(fields, {"view"}) == [{"view": "payroll"}]
    with pytest.raises(LookupError, match="shelf"):
        generator.generate(fields, {"view", "shelf"})
