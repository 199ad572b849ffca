"""The README's journey from the checkout: the one test on a real platform in ``make test``."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.support.app.installation import installed
from tests.support.app.readme import (
    check_answers,
    deploy_and_predict,
    readme_block,
    type_line,
    write_orders,
)


@pytest.mark.cluster
@pytest.mark.timeout(600)
def test_the_first_screen_leads_to_an_answer(tmp_path):
    write_orders(tmp_path)
    with installed(tmp_path, TONDO_HTTP_API="auto", TONDO_SERVING_REPLICAS="auto") as platform:
        type_line(platform, readme_block("sh")[0])
        shop = replace(platform, folder=tmp_path / "shop")
        check_answers(shop, deploy_and_predict(shop))
