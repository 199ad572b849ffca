"""Numbers that would be misread as microseconds are refused."""

from __future__ import annotations

import pytest

from tondo.app.catalog.bare_numbers import check_bare_numbers
from tondo.app.catalog.specs import readable_spec
from tondo.app.errors import BadInput
from tondo.app.times import parse_time


def check(**spec: object) -> None:
    """Checks the SLO of a project."""
    check_bare_numbers("spec", {"slo": spec}, readable_spec("Project", {"slo": spec}))


def test_a_duration_in_a_spec_needs_its_unit() -> None:
    """Text and plausible numbers of microseconds stay valid."""
    check(freshness="300ms")
    check(freshness=300_000_000)
    with pytest.raises(BadInput, match=r"spec\.slo\.freshness: 300 has no unit"):
        check(freshness=300)


@pytest.mark.parametrize("text", ["1767225600", "1767225600000"])
def test_a_time_in_seconds_or_milliseconds_is_refused(text: str) -> None:
    """The hint has the time that was meant."""
    with pytest.raises(BadInput) as raised:
        parse_time(text)
    assert raised.value.hint == "Use 2026-01-01T00:00:00Z instead."
    assert parse_time("1767225600000000") == parse_time("2026-01-01Z")
