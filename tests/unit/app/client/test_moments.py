"""Moments and types as people type them."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta, timezone

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tondo.app.catalog.specs import coerce_duration as from_yaml
from tondo.app.client.arguments import format_duration_arg, format_time_arg
from tondo.app.client.session import parse_pairs
from tondo.app.data.features.service.ingest import parse_typed_value
from tondo.app.errors import BadInput, Usage, usage
from tondo.app.times import format_time, parse_as_of, parse_time, parse_time_range
from tondo.features.durations import DAY, MINUTE, parse_duration
from tondo.features.errors import TondoError
from tondo.features.language.zones import check_zone
from tondo.features.reading.format import Format

FIRST, LAST = (
    datetime(*day, tzinfo=UTC).replace(tzinfo=None) for day in ((1, 1, 2), (9999, 12, 30))
)
moments = st.datetimes(min_value=FIRST, max_value=LAST, timezones=st.just(UTC))
offsets = st.integers(min_value=-14 * 60, max_value=14 * 60)


@given(moments)
def test_a_moment_survives_being_written(moment: datetime) -> None:
    """Reading what was written gives the same microsecond."""
    micros = (moment - datetime(1970, 1, 1, tzinfo=UTC)) // timedelta(microseconds=1)
    assert parse_time(format_time(micros)) == micros
    assert parse_time(str(micros)) == micros


@given(moments, offsets)
def test_the_offset_does_not_change_the_moment(moment: datetime, minutes: int) -> None:
    """The same moment in another zone is the same number."""
    there = moment.astimezone(timezone(timedelta(minutes=minutes)))
    assert parse_time(there.isoformat()) == parse_time(moment.isoformat())


@pytest.mark.parametrize(
    "text", ["", "soon", "2013-11-01T12:00:00", "2013-13-01T00:00:00Z", "--5", "1e3", "9" * 20]
)
def test_what_names_no_moment_is_refused(text: str) -> None:
    """A naive time, nonsense and a number beyond the calendar are errors, not guesses."""
    with pytest.raises(BadInput):
        parse_time(text)


def test_the_hint_for_a_date_is_a_moment() -> None:
    """What the hint shows is taken, as is the date with a zone: the day's first moment."""
    with pytest.raises(BadInput) as caught:
        parse_time("2013-11-01")
    shown = caught.value.hint.split()[-1].rstrip(".")
    assert format_time(parse_time(shown)) == "2013-11-01T00:00:00Z"
    assert parse_time("2013-11-01Z") == parse_time(shown)
    assert parse_time_range("2013-11-01Z") == parse_time_range("2013-11-01")
    assert parse_as_of("2013-11-01Z") == parse_as_of("2013-11-01")


@pytest.mark.parametrize(
    ("text", "micros"),
    [("30m", 30 * MINUTE), ("30min", 30 * MINUTE), ("7 d", 7 * DAY), ("250ms", 250_000)],
)
def test_a_length_of_time_is_the_same_everywhere(text: str, micros: int) -> None:
    """Options and YAML take the same units."""
    assert parse_duration(text) == from_yaml(text) == micros


@pytest.mark.parametrize("text", ["", "7", "0d", "-1d", "1.5h", "2y", "999999999999d"])
def test_invalid_durations_are_rejected(text: str) -> None:
    """The hint shows lengths that are taken."""
    with pytest.raises(BadInput, match="invalid duration") as caught:
        parse_duration(text)
    assert parse_duration(caught.value.hint.split()[5].strip(","))


def test_texts_take_their_declared_types() -> None:
    """Keys and fields from the command line are what the plan says, never what they look like."""
    assert parse_typed_value("k", "7", "str") == "7"
    assert parse_typed_value("k", "7", "int") == 7
    assert parse_typed_value("k", "7", "float") == 7.0
    assert parse_typed_value("k", "True", "bool") is True
    assert parse_typed_value("k", "1970-01-01T00:00:01Z", "time") == 1_000_000
    assert parse_typed_value("k", "[7, null, 0.5]", "list<float>") == [7.0, None, 0.5]


@pytest.mark.parametrize(
    ("text", "dtype"),
    [
        ("x", "int"),
        ("1.5", "int"),
        (str(2**63), "int"),
        ("x", "float"),
        ("yes", "bool"),
        ("now", "time"),
        ("1", "list"),
        ("1", "list<int>"),
        ("[1", "list<int>"),
        ("[0.5]", "list<int>"),
    ],
)
def test_a_text_of_another_type_is_refused(text: str, dtype: str) -> None:
    """What does not fit the declared type is an error that names the key."""
    with pytest.raises(BadInput):
        parse_typed_value("k", text, dtype)


def test_pairs_are_split_at_the_first_equals() -> None:
    """A value may hold equals signs and may be empty; a name may not."""
    assert parse_pairs(["a=b=c", "d="], "--key") == {"a": "b=c", "d": ""}
    for text in ("a", "=b", ""):
        with pytest.raises(Usage):
            parse_pairs([text], "--key")


def test_what_was_typed_wrong_is_wrong_usage() -> None:
    """Bad input that was typed on the command line becomes a usage error with the same words."""
    with pytest.raises(Usage, match="what"), usage():
        raise BadInput("what", "hint")


@pytest.mark.parametrize("convert", [format_time_arg, format_duration_arg])
@pytest.mark.parametrize("flag", [True, False])
def test_a_boolean_is_not_a_time(convert, flag):
    """Otherwise ``materialize(view, True)`` would publish the view as of 1970."""
    with pytest.raises(BadInput, match=f"{flag} is not a"):
        convert(flag)


@pytest.mark.parametrize("check", [check_zone, lambda name: Format(times=name)])
@pytest.mark.parametrize("name", ["PST", "IST", "BST", "CEST", "AEST"])
def test_no_other_zone_is_suggested_for_an_abbreviation(check, name):
    with pytest.raises(TondoError, match="time zone") as caught:
        check(name)
    assert "Did you mean" not in caught.value.hint
