"""The gateway alone on three machines, with its ledger in PostgreSQL."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.app.drill import company, few_servers
from tests.support.app.gateway_traffic import (
    CHAT,
    SECRET_ENV,
    GatewayTraffic,
    mock_provider,
)
from tests.support.app.machines import GATEWAY

pytestmark = [pytest.mark.thorough, pytest.mark.cluster, pytest.mark.timeout(1800)]

# Without a control loop, nothing connects to these.
_WITHOUT_REDIS = {"TONDO_ONLINE_STORE": "cassandra", "TONDO_STREAM_LOG": "kafka"}
_START = """
import json, sys
from ray import serve
from tests.support.app.gateway_traffic import COMPLETION
from tondo.app.access.keys import ensure_operator_key
from tondo.app.cluster.lifecycle.service.loop.on_ray import start_serve
from tondo.app.cluster.lifecycle.service.up import _join_cluster
from tondo.app.installation import compose, gateway_home, other_nodes, services
from tondo.app.serving.llm.service import assembly, keys, propagation, upkeep
from tondo.app.serving.llm.service.hosting import relay
from tondo.genai_gateway.hosting import routes, spec
from tondo.genai_gateway.prompts import readers

platform = compose.open_platform()
home = gateway_home.LlmHome.of(platform)
ensure_operator_key(platform.keys(), platform.home.operator_key)
operator_key = platform.home.operator_key.read_text()
cluster = _join_cluster(platform, sys.argv[1])
start_serve(platform.home, platform.settings)


@serve.deployment(name=relay.DEPLOYMENT_NAME)
class ModelAndFeatures:
    async def relay(self, request):
        yield spec.ResponseHead(200, "application/json")
        yield json.dumps(COMPLETION).encode()

    async def __call__(self, request):
        assert request.headers["authorization"] == f"Bearer {operator_key}"
        return {"rows": [{"values": {"buying__orders": 7}}]}


serve.run(ModelAndFeatures.bind(), name=relay.APP_PREFIX + "hosted")
services.set_service_enabled(platform.home, services.GATEWAY, True)
for _ in range(2):  # the second replicas must fit beside the first
    assembly.deploy_gateway(platform, cluster, 300)
assert not upkeep.spread_gateway(platform)

routes.write_hosted_models(home.hosted_models, [routes.HostedModel(name="hosted", server="hosted")])
assembly.open_prompt_store(platform).add("thanks", {
    "model": "mock",
    "messages": [{"role": "user", "content": "{{orders}} orders"}],
    "variables": {"orders": {"type": "integer", "feature": "buying:orders"}},
    "features": {"service": "loyalty", "entities": ["customer"]},
})
loyalty = readers.ServiceAccess("loyalty", readers=("*",))
readers.write_service_readers(home.service_readers, [loyalty])
print(keys.LlmKeyFile(home.keys).create("drill", usd_per_month=1000))
other_nodes.HomePublisher(platform.home).tell()
propagation.wait_for_replicas(platform)
"""


def test_the_gateway_needs_no_head() -> None:
    """Not even for the first request to a hosted model or a prompt."""
    with company(3, few_servers, **_WITHOUT_REDIS) as cluster, mock_provider(GATEWAY) as provider:
        head, *workers = cluster.machines
        cluster.start_ray()
        provider.configure(head.root() / "tondo")
        key = cluster.run(0, "python", "-c", _START, cluster.head, **SECRET_ENV).split()[-1]
        assert [each.runs("tondo-llm:Gateway") for each in cluster.machines] == [False, True, True]
        for file in filter(Path.is_file, (workers[0].root() / "tondo").rglob("*")):
            assert SECRET_ENV["MOCK_PROVIDER_KEY"].encode() not in file.read_bytes()
        with cluster.client() as client, GatewayTraffic(cluster, key) as traffic:
            traffic.goes_on(100)
            cluster.cut_power(0)
            traffic.goes_on(300)
            for body in (
                CHAT | {"model": "hosted"},
                {"prompt": {"id": "thanks", "variables": {"customer": "c"}}},
            ) * 4:
                response = client.post("/llm/v1/chat/completions", json=body)
                assert response.status_code == 200, response.text
        assert traffic.failures == {}
        assert sum(b"7 orders" in call for call in provider.calls) == 4
        head.start()
        provider.configure(head.root() / "tondo")
        traffic.check_spending(lambda *arguments: cluster.run(0, "tondo", *arguments), provider)
