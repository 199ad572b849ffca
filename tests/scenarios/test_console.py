"""The console in a real browser, on a running platform: what people do there all day."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import pytest
from playwright.sync_api import Page, expect

from tests.scenarios.support import apply, change_deployment
from tests.support.app.browser import HOME, barriers, browsing, sign_in
from tests.support.app.installation import Installation, assert_eventually
from tests.support.app.shop import FAMILY, FEATURES, PROJECT, Body

PATH = f"{HOME}/deployments/{FAMILY}"
STAGES = {"shadow": "0s", "steps": [50, 100], "every": "1h", "min_requests": 1}

pytestmark = [pytest.mark.thorough, pytest.mark.timeout(600)]


@pytest.fixture
def page(platform: Installation, served: int) -> Iterator[Page]:
    """A browser in which the operator has signed in."""
    with browsing(platform.http) as page:
        sign_in(page, platform.key)
        yield page


@pytest.fixture
def staged(platform: Installation, movable: None) -> Iterator[None]:
    """New versions take over in stages meanwhile."""
    spec = platform.api.resource("Deployment", FAMILY)["spec"]
    change_deployment(platform, rollout=STAGES)
    yield
    apply(platform, "Deployment", FAMILY, spec)


@pytest.fixture
def fresh(platform: Installation, served: int) -> int:
    """A version that was never served: others return without stages."""
    # With the champion's depth it scores as well as the champion, so the gate does not hold it.
    settings = ("--set=rounds=13", "--set=max_depth=2", "--set=baselines=none")
    run = platform.data("train", FAMILY, "--local", *settings)
    assert not run.get("held")
    return int(run["version"])


def test_a_new_version_is_promoted_paused_and_taken_back(
    page: Page, staged: None, fresh: int
) -> None:
    """Each order takes effect, and the page follows without being loaded again."""
    page.goto(f"{HOME}/models/{FAMILY}:{fresh}")
    page.get_by_label("Reason").fill("it was trained on more")
    page.get_by_role("button", name="Promote").click()
    expect(page.get_by_role("heading", level=1)).to_contain_text("champion")
    page.goto(PATH)
    phase = page.get_by_role("heading", level=1)
    expect(phase).to_contain_text("Canary", timeout=60_000)
    expect(page.get_by_role("main")).to_contain_text(f"Version {fresh} takes over from version 1")
    assert not barriers(page)
    for order, follows in (("Pause", "Paused"), ("Resume", "Canary"), ("Abort", "RolledBack")):
        page.get_by_label("Reason", exact=True).fill("a test")
        page.get_by_role("button", name=order).click()
        expect(phase).to_contain_text(follows, timeout=60_000)


def test_a_feature_is_found_and_followed_to_its_users(page: Page) -> None:
    """From words to a feature, to the column that it is made of, and on to a deployment."""
    page.get_by_role("link", name="Features").click()
    page.get_by_label("Search terms").fill("customer buying")
    page.get_by_role("button", name="Find").click()
    page.get_by_role("link", name="buying:mean_amount_30d", exact=True).click()
    page.get_by_role("link", name="column orders.amount").click()
    expect(page.get_by_role("heading", level=1)).to_have_text("orders.amount")
    page.get_by_role("link", name=f"deployment {FAMILY}").click()
    expect(page.get_by_role("link", name="column orders.amount")).to_be_visible()


def test_an_answer_is_explained_and_computed_again(
    page: Page, platform: Installation, bodies: Sequence[Body]
) -> None:
    """By its request id, with who answered, from what, and the same from history."""
    with platform.client() as client:
        answer = client.post(f"/v1/models/{FAMILY}/predict", json=bodies[0]).json()

    def is_logged() -> bool:
        page.goto(f"{HOME}/predictions?id={answer['request_id']}")
        return page.get_by_role("alert").count() == 0

    assert_eventually(is_logged, 60, "the request is in the log")
    expect(page.get_by_role("main")).to_contain_text(f"{FAMILY}:1, as champion")
    expect(page.get_by_role("main")).to_contain_text(
        f"customer_id: {bodies[0]['entities']['customer_id']}"
    )
    page.get_by_role("link", name="Recompute offline").click()
    expect(page.get_by_role("main")).to_contain_text("None differs.")
    assert page.get_by_text("same", exact=True).count() == FEATURES


def test_who_may_only_look_gives_no_orders(platform: Installation, served: int) -> None:
    """There is no button, and the call behind it is refused; another project shows nothing."""
    keys = {
        project: platform.api.create_key(f"console-{project}", role="viewer", projects=[project])
        for project in (PROJECT, "other")
    }
    with browsing(platform.http) as page:
        sign_in(page, keys[PROJECT])
        page.goto(PATH)
        expect(page.get_by_role("heading", level=1)).to_contain_text(FAMILY)
        assert page.get_by_role("button", name="Promote").count() == 0
        order = {"order": "pause", "reason": "a test"}
        origin = {"Origin": platform.http}
        assert page.request.post(PATH, form=order, headers=origin).status == 403
        sign_in(page, keys["other"])
        page.goto(f"{HOME}/deployments")
        assert FAMILY not in page.content()
        assert page.request.get(PATH).status == 404
