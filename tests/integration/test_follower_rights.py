"""A follower gets no more than its key reaches, and passes on no more than its callers' keys do."""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import replace

import httpx
import orjson
import pytest
from starlette.testclient import TestClient

from tests.support.app.edge_shop import ROWS, EdgeShop
from tests.support.app.follower_world import World
from tondo.app.catalog.changes import Put
from tondo.app.installation.follower_registry import FollowerRegistry
from tondo.serving.errors import Forbidden

pytestmark = pytest.mark.thorough


@pytest.fixture
def world(tmp_path):
    with ExitStack() as stack:
        yield World(EdgeShop(tmp_path), stack)


def change(world, kind, name, **fields):
    with world.shop.platform.catalog_writer("a test") as catalog:
        stored = catalog.get(kind, name)
        catalog.write([Put(replace(stored.resource, **fields), stored.version)], "a test", "")


def test_it_gets_only_the_digests_of_keys_for_its_models(world):
    create = world.shop.store.create_key
    create("app", only=["models/ret*"])
    create("other-model", only=["models/other"])
    create("lookups", only=["features/risk"])
    create("other-project", projects=["garden"])
    create("everywhere", all_projects=True)
    keys = orjson.loads(world.started().home.keys.read_bytes())
    assert [key["name"] for key in keys] == ["app", "everywhere"]


def test_explanations_need_a_key_for_the_features(world):
    keys = [
        world.shop.store.create_key(f"k{number}", only=["models/returns", *more])
        for number, more in enumerate(([], ["features/risk"]))
    ]
    follower = world.started()
    follower.replica.predictor.may_wait = True
    client, path = TestClient(follower.replica.app), "/v1/models/returns/predict?explain=1"
    client.headers["x-request-timeout-seconds"] = "60"
    responses = [
        client.post(path, json=ROWS[0], headers={"authorization": f"Bearer {key}"}) for key in keys
    ]
    assert [response.status_code for response in responses] == [403, 200]


@pytest.mark.parametrize(
    ("kind", "name"), [("FeatureView", "buying"), ("ModelFamily", "shop.returns")]
)
def test_it_copies_from_another_project_only_what_is_shared(world, kind, name):
    follower = world.started()
    (record,) = FollowerRegistry(world.shop.platform.home).followers()
    with world.shop.platform.catalog_writer("a test") as catalog:
        project = catalog.get("Project", "shop").resource
        catalog.write([Put(replace(project, name="garden", project="garden"), 0)], "a test", "")
    change(world, kind, name, project="garden")
    with pytest.raises(Forbidden, match="another project has not shared it"):
        follower.follower.heartbeat()
    with httpx.Client(
        base_url=f"{world.url}/api/v1/following/{record.id}",
        headers={"Authorization": f"Bearer {world.key}"},
    ) as client:
        (view,) = world.shop.platform.online().views()
        assert client.post("/features", json={"view": view}).status_code == 403
        assert client.get(f"/packages/{record.digests[0]}").status_code == 403
    both = world.shop.store.create_key("both", only=["follow/*"], projects=["shop", "garden"])
    assert world.started("store-2", key=both).predict()
    change(world, "Project", "garden", spec={**project.spec, "shared": ["*"]})
    follower.follower.heartbeat()


def test_another_projects_key_with_the_old_name_cannot_continue_a_follower(world):
    world.started()
    (record,) = FollowerRegistry(world.shop.platform.home).followers()
    world.shop.store.revoke_key("edge")
    key = world.shop.store.create_key("edge", only=["follow/*"], projects=["garden"])
    url = f"{world.url}/api/v1/following/{record.id}/lookups"
    response = httpx.post(url, json={"lookups": []}, headers={"Authorization": f"Bearer {key}"})
    assert response.status_code == 403
