"""The console's pages in a real browser, with hostile text in every field."""

from __future__ import annotations

import pytest

from tests.support.app.browser import HOME, barriers, browsing, sign_in
from tests.support.app.console import PAGES, platform
from tests.support.loopback import on_port
from tests.unit.conftest import shop
from tondo.app.api.application import build_app
from tondo.app.installation.compose import Platform

__all__ = ["platform", "shop"]  # fixtures


@pytest.mark.thorough
def test_every_page_is_for_everybody(platform: Platform) -> None:
    """Also in the dark and on a phone; no name runs a script or loads a picture."""
    barred = []
    with on_port(build_app(platform)) as port, browsing(f"http://127.0.0.1:{port}") as page:
        sign_in(page, platform.keys().create("me", role="operator"))
        for path in PAGES:
            page.goto(HOME + path)
            barred += barriers(page)
    assert not barred
