"""Tier 1 promises 99.99% by default, but existing projects keep their promise."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.unit.conftest import PROJECT
from tondo.app.catalog.documents import to_resource_document
from tondo.app.catalog.resources import StoredResource, make, read_document
from tondo.app.control.plan import plan


def promised_after(tondo: Any, shop: Path, spec: str) -> float:
    (shop / "project.yaml").write_text(PROJECT.replace("{tier: 2}", spec))
    assert tondo("apply", shop, "--yes").code == 0
    assert tondo("diff", shop, "-o", "json").data["changes"] == []
    (row,) = tondo("slo", "-o", "json").data
    return row["promised"]["availability"]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("specs", "promised"),
    [
        (["{tier: 1}"], 0.9999),
        (["{tier: 1, slo: {p99_ms: 20, availability: null}}"], 0.9999),
        (["{tier: 2}", "{tier: 1}"], 0.9999),
        (["{tier: 1}", "{tier: 2}"], 0.999),
        (["{tier: 1, slo: {availability: 0.99}}", "{tier: 1}"], 0.9999),
        # Earlier releases stored this for `tier: 1`.
        (["{tier: 1, slo: {availability: 0.999}}", "{tier: 1}", "{tier: 1, owner: x}"], 0.999),
        (
            ["{tier: 1, slo: {availability: 0.999}}", "{tier: 1, slo: {availability: 0.9999}}"],
            0.9999,
        ),
    ],
)
def test_the_promise_after_a_series_of_applies(
    tondo: Any, shop: Path, specs: list[str], promised: float
) -> None:
    """After each one, the same files show no difference."""
    assert [promised_after(tondo, shop, spec) for spec in specs][-1] == promised


def test_an_old_project_is_unchanged_when_it_is_sent_over_http() -> None:
    """The client does not know the stored promise, so it leaves the default to the server."""
    old = make(
        "Project", "shop", {"tier": 1, "slo": {"availability": 0.999}}, origin="resources[0]"
    )
    sent = to_resource_document(StoredResource(make("Project", "shop", {"tier": 1}), 0, 0, 0, 0))
    assert not plan([StoredResource(old, 1, 1, 0, 0)], [read_document(sent, "resources[0]")]).writes
