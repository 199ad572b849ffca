"""A real browser without a window: Debian's Chromium, driven by Playwright."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from contextlib import contextmanager

from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Page, sync_playwright

from tests.servers.process import missing

HOME = "/api/console"
_PHONE, _DESK = {"width": 390, "height": 844}, {"width": 1280, "height": 800}
_SERIOUS = ("serious", "critical")


@contextmanager
def browsing(url: str) -> Iterator[Page]:
    """An empty page whose addresses begin with ``url``.

    Fails at the end if a script ran into an error, or something was loaded from elsewhere.
    """
    chromium = shutil.which("chromium")
    if chromium is None:
        missing("Chromium", "apt-get install chromium")
    problems: list[str] = []
    with sync_playwright() as driver:
        browser = driver.chromium.launch(executable_path=chromium)
        page = browser.new_page(base_url=url, viewport=_DESK)
        page.set_default_timeout(60_000)
        page.on("pageerror", lambda error: problems.append(str(error)))
        page.on("dialog", lambda dialog: problems.append(f"a dialog: {dialog.message}"))
        page.on("request", lambda asked: asked.url.startswith(url) or problems.append(asked.url))
        yield page
        browser.close()
    assert not problems


def sign_in(page: Page, key: str) -> None:
    """Opens a session, as people do it."""
    page.goto(f"{HOME}/sign-in")
    page.get_by_label("API key").fill(key)
    page.get_by_role("button", name="Sign in").click()
    page.get_by_role("button", name="Sign out").wait_for()


def barriers(page: Page) -> list[str]:
    """What keeps people from using the page: in the dark on a desk, and in the light on a phone."""
    found = []
    for scheme, size in (("dark", _DESK), ("light", _PHONE)):
        page.emulate_media(color_scheme=scheme)
        page.set_viewport_size(size)
        for each in Axe().run(page).response["violations"]:
            if each["impact"] in _SERIOUS:
                (first, *_) = each["nodes"]
                found.append(f"{page.url}, {scheme}, {size['width']}: {each['id']} {first['html']}")
    if page.evaluate("document.documentElement.scrollWidth > innerWidth"):
        found.append(f"{page.url}: wider than a phone")
    return found
