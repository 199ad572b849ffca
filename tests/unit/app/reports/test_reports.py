"""The terminal text, Markdown, JSON and pages of replays and backtests."""

from __future__ import annotations

import re
from pathlib import Path

import orjson
import pytest
from markdown_it import MarkdownIt

from tests.support.app.reports import (
    MARKUP,
    build_backtest,
    build_replay,
    compare_at_random,
    compare_one_city,
    render_pages,
)
from tests.support.training.comparisons import build_batch, compare
from tondo.app.errors import Usage
from tondo.app.models.backtests.service import reports as backtests
from tondo.app.reports.numbers import format_number, format_pair, format_share
from tondo.app.reports.text import Table, to_markdown
from tondo.app.reports.time_chart import Estimate, TimeChart, TimeSeries
from tondo.app.serving.replay.service import reports as replays
from tondo.app.serving.replay.service.reports.sentences import format_value
from tondo.app.terminal.text import escape_control_chars
from tondo.training.evaluation_page.charts import Axis
from tondo.training.package.answer import Answer

REPLAY_FORMATS = replays.format_report, replays.format_markdown, replays.render_html


@pytest.mark.parametrize(
    "answer",
    [
        Answer("value"),
        Answer("ranking"),
        Answer("classes", tuple("abcde")),
        Answer("embedding", (), 2),
    ],
)
def test_every_format_has_the_counts_and_the_failure(answer: Answer) -> None:
    report = build_replay(compare_at_random(answer))
    for render in REPLAY_FORMATS:
        text = render(report)
        assert "200 of 200 predictions (100%) would change" in text
        assert "no prediction for 1 row" in text
        assert "The entity was erased." in text
        assert not re.search(r"\b(None|nan)\b", text)


def test_no_change_and_no_rows_read_differently() -> None:
    same, empty = (build_replay(compare(build_batch(s, s))) for s in ([0.1, 0.9], []))
    for render in REPLAY_FORMATS:
        assert "None of 2 predictions would change." in render(same)
        assert "would change" not in render(empty)
        assert "No predictions could be compared." in render(empty)


def test_markdown_hides_personal_data_by_default() -> None:
    comparison = compare_one_city()
    report, row = build_replay(comparison), comparison["largest"][0]
    hidden, shown = (replays.format_markdown(report, show_values=flag) for flag in (False, True))
    for value in ("person", "req0", row["request"], format_value(row["features"][0]["after"])):
        assert value in shown
        assert value not in hidden
    assert "city = Lyon" in hidden


@pytest.mark.parametrize(
    "text", [MARKUP, "1. a", "- a", "> a", "``a` _b_ ~~c~~", "&amp; $x$ :tada:", "---", "a\\"]
)
def test_markdown_shows_text_literally(text: str) -> None:
    markdown = to_markdown(text, [text, [text], Table([text, text], [[text, text]])])
    tokens = MarkdownIt().enable(["table", "strikethrough"]).parse(markdown)
    spans = [token.children or [] for token in tokens if token.type == "inline"]
    expected = " ".join(escape_control_chars(text).split())
    assert ["".join(part.content for part in span) for span in spans] == [expected] * 7
    for part in (part for span in spans for part in span if part.type != "code_inline"):
        assert part.type == "text"
        assert not re.search(r"[@#$]|www\.|:\w+:", part.content)


def test_pages_escape_text_and_load_nothing() -> None:
    pages = render_pages()
    assert all("&lt;b&gt;x" in pages[name] for name in ("replay-markup", "backtest-200"))
    assert not re.search(r"<b>|<script|href=|src=|url\(", "".join(pages.values()))


@pytest.mark.parametrize(
    ("count", "gaps", "badge"),
    [(1, (), "Too little data"), (2, (0, 1), "No period was"), (200, (7,), "Retraining helps")],
)
def test_backtests_of_any_length(count: int, gaps: tuple[int, ...], badge: str) -> None:
    result = build_backtest(count, gaps)
    page, text = backtests.render_html(result), backtests.format_report(result)
    assert badge in page
    for period in result["periods"]:
        value = f"{period['retrained']['value']:.4f}" if period["retrained"] else period["note"]
        assert value in page
        assert value in text
    assert text.endswith(result["conclusion"])
    assert len(backtests.format_markdown(result)) < 8_000


def test_a_baseline_is_drawn_unless_it_is_flat_and_distant() -> None:
    result = build_backtest(2)
    assert "off the chart, at 0.5000" in backtests.render_html(result)
    result["periods"][0]["baseline"] = {"value": 0.52, "low": None, "high": None}
    assert '<path class="reference"' in backtests.render_html(result)


def test_lines_and_bands_do_not_bridge_gaps() -> None:
    point = Estimate(0.5, 0.25, 0.75)
    series = TimeSeries("a", [point, point, None, Estimate(0.0), Estimate(1.0)])
    chart = TimeChart("", "abcde", "abcde", Axis(""), [series])
    assert chart.line(series) == "M10.0 50.0L30.0 50.0M70.0 100.0L90.0 0.0"
    assert chart.band(series) == "M10.0 25.0L30.0 25.0L30.0 75.0L10.0 75.0Z"


def test_rounding_hides_no_difference() -> None:
    shares = [format_share(count, 10**6) for count in (0, 1, 10**6 - 1, 10**6)]
    assert shares == ["0%", "<0.01%", ">99.9%", "100%"]
    assert format_pair(0.5, 0.5000001) == ("0.5", "0.5000001")
    assert format_number(-0.00001, like=0.1) == "−1e-05"


def test_the_file_name_selects_the_format(tmp_path: Path) -> None:
    report = build_replay(compare_one_city())
    assert orjson.loads(replays.write_report(tmp_path / "a.json", report).read_bytes()) == report
    assert replays.write_report(tmp_path / "a.md", report).read_text().startswith("### Replay")
    assert "<html" in backtests.write_report(tmp_path / "a.HTML", build_backtest(2)).read_text()
    for name in ("a.pdf", "missing/a.md", "."):
        with pytest.raises(Usage):
            replays.write_report(tmp_path / name, report)
    assert len(list(tmp_path.iterdir())) == 3
