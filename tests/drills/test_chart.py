"""The Helm chart's pods with TLS, as a laptop sees them through a load balancer."""

from __future__ import annotations

from collections import Counter

import httpx
import pytest

from tests.support.app import laptop_work as work
from tests.support.app.chart_release import chart_release
from tests.support.app.drill import LIST_IDS, VISITS_SOURCE, orders, visit
from tests.support.app.gateway_traffic import GatewayTraffic, mock_provider, start_gateway
from tests.support.app.installation import assert_eventually, wait_until
from tests.support.app.machines import GATEWAY
from tests.support.app.traffic import Pushing, Traffic

pytestmark = [pytest.mark.release, pytest.mark.cluster, pytest.mark.timeout(2_400)]
TIMEOUT_S, PAUSE_S = 300, 0.3
ROLLOUT = "  rollout: {shadow: 5s, steps: [50, 100], every: 5s, min_requests: 10}\n"


@pytest.fixture(scope="module")
def release():
    with chart_release() as release:
        release.install()
        yield release


@pytest.fixture(scope="module")
def laptop(release, tmp_path_factory):
    laptop = release.laptop(tmp_path_factory.mktemp("laptop"))
    work.create_project(laptop)
    append_and_apply(laptop, "definitions.py", VISITS_SOURCE)
    laptop.call("[store.materialize(view) for view in ('buying', 'returning')]")
    work.train_with_ray_job(laptop)
    laptop.run("tondo", "wait", "Deployment/returns", "--for", "Steady", "--timeout", "300")
    return laptop


def append_and_apply(laptop, name, text):
    with (laptop.project / name).open("a") as file:
        file.write(text)
    laptop.run("tondo", "apply", ".", "--yes")


def predictions(release):
    return Traffic(release, orders(), connections=2, pause_s=PAUSE_S, model="returns")


def test_large_tables_are_loaded_joined_and_derived(laptop):
    work.load_large(laptop)
    work.join_large(laptop)
    work.derive_tables(laptop)


def test_models_are_tuned_and_backtested(laptop):
    work.tune(laptop)
    work.backtest(laptop)


def test_a_version_is_rolled_out(release, laptop):
    append_and_apply(laptop, "deployment.yaml", ROLLOUT)
    version = laptop.tondo("train", work.FAMILY, "--set", "rounds=11")["version"]
    with predictions(release) as traffic:
        laptop.run(
            "tondo", "models", "promote", f"{work.FAMILY}:{version}", "--force", "--reason", "drill"
        )
        traffic.answered_by(version, 60, TIMEOUT_S)
    assert (traffic.failures, len(traffic.versions)) == ({}, 2)


def test_a_customer_is_erased(laptop):
    rows = "[{'customer_id': 'c7', 'event_time': datetime.now(UTC)}]"
    count_orders = f"store.join({rows}, 'buying:orders_30d').columns[-1].to_pylist()"
    assert laptop.call(count_orders) != [0]
    proof = laptop.tondo("features", "erase", "customer", "--key", "customer_id=c7", "--yes")
    assert proof["complete"]
    assert laptop.call(count_orders) == [0]


def test_no_request_fails_without_the_head_in_a_drain_or_in_an_upgrade(release, laptop):
    """The upgrade is also to another version of Ray, if the tests run with the newest."""
    port = httpx.URL(release.url).port
    with mock_provider(GATEWAY) as provider:
        key = start_gateway(release.tondo, release.head.path("/var/lib/tondo"), provider)
        events = Pushing(release, "QP", 2 * PAUSE_S, "/v1/sources/visits/events", visit)
        with (
            predictions(release) as traffic,
            GatewayTraffic(release, key, PAUSE_S) as calls,
            events,
        ):

            def assert_serving(step):
                events.goes_on(TIMEOUT_S)
                traffic.goes_on(20)
                calls.goes_on(20)
                assert (traffic.failures, calls.failures) == ({}, {}), step

            release.renew_certificate("second")
            wait_until(lambda: release.authority.served(port, "localhost") == "second", 60, "TLS")
            assert_serving("renewal")
            release.head.machine.cut_power()
            assert_serving("no head")
            release.replace_head()
            assert_serving("new head")
            release.drain(release.workers[-1])
            assert_serving("drain")
            release.upgrade()
            assert_serving("upgrade")
        calls.check_spending(release.tondo, provider)

    def landed_ids():
        return Counter(release.run("python", "-c", LIST_IDS, "lake.visits", "visit_id", "").split())

    assert_eventually(lambda: events.acknowledged <= landed_ids().keys(), TIMEOUT_S, "all events")
    assert set(landed_ids().values()) == {1}
    assert "take over" in laptop.run("tondo", "audit")
    laptop.run("tondo", "audit", "verify")
