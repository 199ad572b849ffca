"""The pages of replays and backtests in a real browser."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.app.browser import barriers, browsing
from tests.support.app.reports import render_pages

_MISPLACED_LABELS = """() => [...document.querySelectorAll("figure")].flatMap(figure => {
    const box = node => node.getBoundingClientRect(), frame = box(figure);
    const labels = [...figure.querySelectorAll("text")].filter(label => box(label).width);
    const overlap = (a, b) => a.left < b.right && b.left < a.right && Math.abs(a.top - b.top) < 10;
    return labels.filter(label => box(label).left < frame.left || box(label).right > frame.right
        || labels.some(other => other != label && overlap(box(label), box(other)))
    ).map(label => label.textContent);
})"""


@pytest.mark.thorough
def test_reports_are_legible_in_the_dark_and_on_a_phone(tmp_path: Path) -> None:
    problems = []
    with browsing(tmp_path.as_uri()) as page:
        for name, html in render_pages().items():
            path = tmp_path / f"{name}.html"
            path.write_text(html, encoding="utf-8")
            page.goto(path.as_uri())
            problems += barriers(page)
            for width in (340, 560, 1280):
                page.set_viewport_size({"width": width, "height": 800})
                problems += [f"{name}, {width}: {x}" for x in page.evaluate(_MISPLACED_LABELS)]
    assert not problems
