"""The console: pages for who may see them, and nothing for other sites and hostile names."""

from __future__ import annotations

import math
import re
from collections.abc import Iterator
from html.parser import HTMLParser
from pathlib import Path
from typing import Any

import pytest
from starlette.testclient import TestClient

from tests.support.app.console import PAGES
from tests.support.app.console import platform as platform
from tests.support.loopback import on_port
from tondo.app.api.application import build_app
from tondo.app.api.console import actions, observation_pages, pages
from tondo.app.api.console.rendering import CONSOLE_PATH
from tondo.app.catalog.deployment_status import (
    STEADY,
    RolloutProgress,
    VersionCandidate,
    status_from_progress,
)
from tondo.app.catalog.resources import Status
from tondo.app.governance.audit.service.log import list_changes
from tondo.app.installation.compose import Platform
from tondo.app.monitoring.quality.service.drift import DriftResult
from tondo.app.monitoring.quality.service.monitor_checks import save_drift_result
from tondo.features.testing import ManualClock
from tondo.serving.monitoring.drift import DriftReport, FeatureDrift
from tondo.training.gallery import ModelVersion


@pytest.fixture
def browser(platform: Platform) -> Iterator[TestClient]:
    """A browser that nobody has signed in with."""
    headers = {"Origin": "http://testserver"}
    with TestClient(build_app(platform), headers=headers, follow_redirects=True) as client:
        yield client


def sign_in(browser: TestClient, platform: Platform, role: str, *projects: str) -> str:
    """Opens a session with a new key of that role; returns the page that follows."""
    key = platform.keys().create(f"{role}-{len(projects)}", role=role, projects=projects)
    return browser.post(f"{CONSOLE_PATH}/sign-in", data={"key": key}).text


class Tags(HTMLParser):
    """The tags of a page with their attributes."""

    def __init__(self, html: str) -> None:
        super().__init__()
        self.found: list[tuple[str, dict[str, str | None]]] = []
        self.feed(html)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        """Keeps a tag."""
        self.found.append((tag, dict(attrs)))


def test_every_page_shows_its_subject_and_no_tag_of_others(
    browser: TestClient, platform: Platform
) -> None:
    """What people write stays text, in every place where it is shown."""
    sign_in(browser, platform, "operator")
    seen = ""
    for path, shown in PAGES.items():
        answer = browser.get(CONSOLE_PATH + path)
        assert (answer.status_code, shown in answer.text) == (200, True), path
        assert "script-src 'self'" in answer.headers["content-security-policy"]
        tags = Tags(answer.text).found
        assert not [tag for tag, _ in tags if tag in ("img", "iframe")], path
        assert not [name for _, about in tags for name in about if name.startswith("on")], path
        seen += answer.text
    assert seen.count("&lt;img src=x onerror=alert(1)&gt;") > 5
    assert "{{7*7}}" in seen


def test_a_change_that_did_not_succeed_shows_its_outcome(
    browser: TestClient, platform: Platform
) -> None:
    """A failed training is not merely "created"."""
    sign_in(browser, platform, "operator")
    page = browser.get(f"{CONSOLE_PATH}/changes").text
    assert (page.count("created (failed)"), page.count("(done)")) == (1, 0)


def test_strangers_are_asked_to_sign_in(browser: TestClient, platform: Platform) -> None:
    """A wrong key opens nothing, and a revoked one closes the session."""
    assert "API key" in browser.get(f"{CONSOLE_PATH}/models").text
    assert browser.post(f"{CONSOLE_PATH}/sign-in", data={"key": "guess"}).status_code == 401
    assert "Promote" not in browser.get(f"{CONSOLE_PATH}/deployments/fraud").text
    assert "to review" in sign_in(browser, platform, "owner", "shop")
    platform.keys().revoke("owner-1")
    assert "API key" in browser.get(CONSOLE_PATH).text


def test_no_page_is_open_by_mistake() -> None:
    """Each has a role that it needs, except those that open and close a session."""
    routers = (pages.routes, observation_pages.routes, actions.routes)
    declared = {path for router in routers for _, path in router.needs}
    served = {route.path for router in routers for route in router.routes}  # type: ignore
    assert served - declared == {"/enter", "/live.js", "/sign-in", "/sign-out"}


def test_undo_names_its_versions_and_can_be_pressed_twice(
    browser: TestClient, platform: Platform
) -> None:
    """The second press comes from a page that was loaded before the first."""
    sign_in(browser, platform, "owner", "shop")
    with platform.catalog_writer("a test") as catalog:
        version = VersionCandidate(1, read_version(platform, 1).digest)
        steady = RolloutProgress(STEADY, 1, version, version)
        catalog.set_status("Deployment", "fraud", status_from_progress(steady, 0, Status()))
    browser.post(f"{CONSOLE_PATH}/models/shop.fraud:2", data={"reason": "better"})
    url = f"{CONSOLE_PATH}/deployments/fraud"
    fields = re.findall(r'type="hidden" name="(\w+)" value="(\d+)"', browser.get(url).text)
    assert fields == [("from", "2"), ("to", "1")]
    for _ in range(2):
        page = browser.post(url, data={"order": "undo", "reason": "worse", **dict(fields)})
        assert "returning to version 1" in page.text
        assert 'value="undo"' not in page.text
        assert read_version(platform, "champion").version == 1


def read_version(platform: Platform, reference: int | str) -> ModelVersion:
    with platform.gallery() as gallery:
        return gallery.get("shop.fraud", reference)


def test_buttons_are_for_who_may_use_them(browser: TestClient, platform: Platform) -> None:
    """A viewer sees none, and the call behind it is refused; other projects are not there."""
    sign_in(browser, platform, "viewer", "shop")
    order = {"order": "pause", "reason": "lunch"}
    assert "Promote" not in browser.get(f"{CONSOLE_PATH}/deployments/fraud").text
    assert browser.post(f"{CONSOLE_PATH}/deployments/fraud", data=order).status_code == 403
    sign_in(browser, platform, "owner", "garden", "weeds")
    assert browser.get(f"{CONSOLE_PATH}/deployments/fraud").status_code == 404
    assert "shop" not in browser.get(f"{CONSOLE_PATH}/deployments").text
    sign_in(browser, platform, "owner", "shop")
    assert "Promote" in browser.get(f"{CONSOLE_PATH}/deployments/fraud").text
    assert browser.post(f"{CONSOLE_PATH}/deployments/fraud", data=order).status_code == 200
    latest = list_changes(platform, "Deployment/fraud")[-1]
    assert (latest["actor"], latest["what"], latest["reason"]) == ("key:owner-1", "pause", "lunch")
    answer = browser.post(f"{CONSOLE_PATH}/models/shop.fraud:2", data={"reason": "better"})
    assert '<span class="badge good">champion</span>' in answer.text


def test_other_sites_cannot_use_a_session(browser: TestClient, platform: Platform) -> None:
    """A form on another page gives no order, nor does one that hides where it comes from."""
    sign_in(browser, platform, "operator")
    order = {"order": "pause", "reason": "gotcha"}
    for origin in ("https://evil.test", "null", "http://testserver.evil.test", ""):
        answer = browser.post(
            f"{CONSOLE_PATH}/deployments/fraud", data=order, headers={"Origin": origin}
        )
        assert answer.status_code == 403, origin
    assert list_changes(platform, "Deployment/fraud")[-1]["what"] != "pause"


def test_without_access_control_only_the_own_pages_give_orders(platform: Platform) -> None:
    """Any page that a developer looks at could otherwise use the platform on their machine."""
    order = {"order": "pause", "reason": "x"}
    with TestClient(build_app(without_access_control(platform)), "http://localhost") as client:
        path, evil = f"{CONSOLE_PATH}/deployments/fraud", {"Origin": "https://evil.test"}
        assert client.post(path, data=order, headers=evil).status_code == 403
        assert client.post(path, data=order, headers={"Sec-Fetch-Site": "cross-site"}).is_error
        assert client.post(path, data=order, headers={"Sec-Fetch-Site": "same-origin"}).is_success
        assert client.get(CONSOLE_PATH).is_success


def test_without_access_control_only_the_own_name_is_answered(platform: Platform) -> None:
    """Another site's name can point to this machine, and its page then counts as the own one."""
    with TestClient(build_app(without_access_control(platform)), "http://localhost") as client:
        for host in ("localhost:8000", "127.0.0.1", "[::1]:8000"):
            assert client.get(CONSOLE_PATH, headers={"Host": host}).status_code == 200, host
        for host in ("evil.test", "localhost.evil.test:8000", "127.0.0.1.evil.test", "[::1", ""):
            for path in (CONSOLE_PATH, "/api/v1/models"):
                key = {"Authorization": "Bearer any"}
                answer = client.get(path, headers={"Host": host, **key})
                assert answer.status_code == 403, (host, path)


def without_access_control(platform: Platform) -> Platform:
    """The same installation with ``http.auth`` set to off."""
    http = platform.settings.http.model_copy(update={"auth": "off"})
    return Platform(platform.settings.model_copy(update={"http": http}))


def test_a_shared_address_is_reached_after_signing_in(
    browser: TestClient, platform: Platform
) -> None:
    """But only if it is one of the console's own."""
    key = platform.keys().create("me", role="viewer")
    asked = browser.get(f"{CONSOLE_PATH}/models/shop.fraud:2")
    (following,) = [t["value"] for _, t in Tags(asked.text).found if t.get("name") == "next"]
    answer = browser.post(f"{CONSOLE_PATH}/sign-in", data={"key": key, "next": following})
    assert answer.url.path == f"{CONSOLE_PATH}/models/shop.fraud:2"
    for other in ("https://evil.test", "//evil.test", f"{CONSOLE_PATH}/../../x"):
        answer = browser.post(f"{CONSOLE_PATH}/sign-in", data={"key": key, "next": other})
        assert answer.url.path == CONSOLE_PATH


def test_features_show_what_was_measured(
    tondo: Any, shop: Path, browser: TestClient, platform: Platform
) -> None:
    """Each kind of view has its page, also beside a service of the same name."""
    with (shop / "definitions.py").open("a") as file:
        file.write(
            'spending_too = FeatureService("spending", [spending])\n'
            "from tondo.features import RequestView\n"
            'asked = RequestView("asked", request={"total": float}, '
            'features={"double": col("total") * 2})\n'
        )
    rows = [f"c{i % 3},{i}.5,2026-01-01T0{i}:00:00Z" for i in range(9)]
    (shop / "rows.csv").write_text("\n".join(["card,amount,paid_at", *rows, "c1,2.5,"]))
    assert tondo("apply", shop, "--yes").code == 0
    assert tondo("features", "ingest", "payments", shop / "rows.csv").code == 0
    assert tondo("features", "stats", "spending").code == 0
    sign_in(browser, platform, "viewer", "shop")
    page = browser.get(f"{CONSOLE_PATH}/features/spending").text
    assert "From 9 rows" in page
    assert "Histogram from" in page
    assert "no paid_at" in page
    links = [
        t["href"]
        for tag, t in Tags(browser.get(f"{CONSOLE_PATH}/features").text).found
        if tag == "a"
    ]
    assert f"{CONSOLE_PATH}/features/asked" in links
    assert all(browser.get(str(link)).status_code == 200 for link in links)


def test_the_command_opens_a_session_once(
    tondo: Any, platform: Platform, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The address that it prints signs in whoever opens it first, within a minute."""
    import httpx

    clock = ManualClock(platform.clock.now())
    app = build_app(Platform(platform.settings, clock))
    with on_port(app) as port:
        monkeypatch.setenv("TONDO_URL", f"http://127.0.0.1:{port}")
        monkeypatch.setenv("TONDO_API_KEY", platform.keys().create("me", role="viewer"))
        first, second = (tondo("console", "--no-browser").out.strip() for _ in range(2))
        with httpx.Client(follow_redirects=True, trust_env=False) as client:
            assert "key:me" in client.get(first).text
        assert httpx.get(first, trust_env=False).status_code == 401
        clock.advance(61_000_000)
        assert httpx.get(second, trust_env=False).status_code == 401


def test_drift_shows_expected_new_values_and_columns_without_psi(
    browser: TestClient, platform: Platform
) -> None:
    """A column without values has no PSI, in its cells or in its tooltip."""
    columns = (
        FeatureDrift("city", 0.02, 0.1, 0.0, 0.0, 0.1, 500, outside=0.31, outside_expected=0.27),
        FeatureDrift("blank", 0.0, math.inf, 1.0, 0.0, 0.1, 500),
    )
    span, report = (0, platform.clock.now()), DriftReport(columns, ())
    save_drift_result(platform.home, DriftResult("watch", "shop.fraud", 1, span, 500, report))
    sign_in(browser, platform, "operator")
    rows = re.findall("<tr>.*?</tr>", browser.get(f"{CONSOLE_PATH}/drift/watch").text, re.DOTALL)
    header, *cells = (re.findall('class="number">(.*?)</t', row) for row in rows)
    city, blank = (dict(zip(header, each, strict=True)) for each in cells)
    assert (city["PSI"], city["New values"][:2], city["Expected"][:2]) == ("0.020", "31", "27")
    assert blank["PSI"] == blank["Limit"] == blank["Expected"] == "\N{EN DASH}"
    assert "PSI" not in rows[2]
