"""The README's journey from the checkout: the one test on a real platform in ``make test``."""

from __future__ import annotations

import pytest

from tests.support.app.installation import installed
from tests.support.app.readme import (
    follow_readme,
)


@pytest.mark.cluster
@pytest.mark.timeout(600)
def test_the_first_screen_leads_to_an_answer(tmp_path):
    with installed(tmp_path, TONDO_HTTP_API="auto", TONDO_SERVING_REPLICAS="auto") as platform:
        follow_readme(platform)
