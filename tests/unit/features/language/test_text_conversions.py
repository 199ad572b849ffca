"""Paths, formats and keys that are text give the right value, or say what to write instead."""

from __future__ import annotations

import json
from datetime import timedelta

import pytest

import tondo.features as f
from tests.support.features.four_events import AT, ROWS, parse, value, view

KEYS = "f.count().by('n').keys()"


def request_value(expr: f.Expr, text: str) -> object:
    return f.RequestView("r", {"s": str}, {"o": expr}).test({"s": text}, AT)["o"]


@pytest.mark.parametrize(
    ("path", "key"),
    [
        ('$."http.status"', "http.status"),
        ("'length()'", "length()"),
        (r'["a\"b\\"]', 'a"b\\'),
        ('""', ""),
        *((key, key) for key in ("@type", "$ref", "user-agent", "first name", "og:é")),
    ],
)
def test_json_keys(path: str, key: str) -> None:
    assert request_value(f.col("s").json_field(path), json.dumps({key: 200})) == "200"


@pytest.mark.parametrize(
    "path",
    ["a.length()", "$", "@.a", "a.#", "a | length", "a->b", "a,b", "a?", "lax $.a", r"a\.b", '"a',
     '"a"b', "a..b", "a[0:2]", "a.*", "['a','b']", "a::int", "a "],
)  # fmt: skip
def test_other_path_syntax_is_refused(path: str) -> None:
    with pytest.raises(f.DefinitionError, match="invalid path"):
        f.col("s").json_field(path)


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        (f"{KEYS}.cast(list[int]).max()", 10),
        (f"{KEYS}.cast(list[int]).sort()[-1]", 10),
        ("f.count().by('n').arg_max().cast(int) < 10", True),
        ("f.count().by('s').keys().max()", "e"),
        ("(now - f.count().by(t).keys().cast(list[datetime]).min()) / days(1)", 4),
        ("f.last(gap, k=2).cast(list[int]).sum() / days(1)", 2),
        ("f.last((s + ',1').split(',')).cast(list[int], strict=False)", [None, 1]),
        ("f.last((t.strftime('%Y ') + 'Feb 29').parse_time('%Y %b %d')).day()", 29),
    ],
)
def test_values(code: str, expected: object, reported) -> None:
    assert value(code) == expected
    assert not reported


@pytest.mark.parametrize(
    ("code", "text"),
    [
        ("s.parse_time('%b %d %T')", "parse_time('%Y %b %d %T')"),
        ("s.parse_time('%d')", "parse_time('%Y-%m %d')"),
        ("s.parse_time('%j')", "without a year"),
        ("s.parse_time('%Y %d')", "no month"),
        ("s.parse_time('%F %M:%S')", "no hour"),
        ("s.parse_time('%F %j')", "twice"),
        ("t.strftime('%Y-MM-dd')", "'MM'"),
        ("s.replace_all('(?P<a>.)', '$a')", "${name}"),
        ("s.replace_all('.', '$&')", "$0"),
        (f"{KEYS}.cast(int)", "cast(list[int])"),
        ("s.set_union(s)", "concat_list(a, b).unique()"),
        ("x.mean()", "f.mean(col('x'))"),
        ("x.n_unique() + 1", "f.distinct(col('x'))"),
        ("max(x, 1)", "greatest"),
        ("f.last(f.lit('True').cast(bool))", "lower()"),
    ],
)
def test_refusals(code: str, text: str) -> None:
    with pytest.raises(f.DefinitionError) as caught:
        value(code)
    assert text in str(caught.value)


@pytest.mark.parametrize(
    ("code", "warning"),
    [
        *((f"{KEYS}.{op}()", "cast(list[int])") for op in ("min", "max", "sort")),
        (f"{KEYS}.cast(list[int])[-1]", "sorted as strings"),
        ("f.histogram(x).arg_max() > '9'", "cast(float)"),
        ("f.count().by(n).arg_max().is_between('1', '9')", "cast(int)"),
        ("f.last(s.split('[,;]'))", "literally"),
        (r"f.last(s.split(r'\.'))", "literally"),
        ("f.last(s.replace('(a)', '$1'))", "replace_all"),
        ("f.last(s.cast(int))", ".where()"),
        ("f.last(s, k=2).cast(list[int])", "strict=False"),
    ],
)
def test_warnings(code: str, warning: str, reported) -> None:
    value(code)
    assert warning in "\n".join(map(str, reported))


@pytest.mark.parametrize(
    ("code", "hint"),
    [
        ("s.cast(bool)", "lower()"),
        ("s.parse_time('%F')", "parse_time()"),
        *((f"s.cast({to})", "cast()") for to in ("int", "float", "datetime")),
    ],
)
def test_requests_have_no_events_to_filter(code: str, hint: str, reported) -> None:
    assert request_value(parse(code), "True") is None
    assert hint in "\n".join(map(str, reported))
    assert "strict=False" in "\n".join(map(str, reported))
    assert ".where()" not in "\n".join(map(str, reported))


def test_too_many_groups_suggest_a_shorter_window(reported) -> None:
    view(r="f.count().by('n').length()").test([ROWS[0] | {"n": n} for n in range(1_001)], AT)
    assert "shorter window" in "\n".join(map(str, reported))
    assert "Correct the data" not in "\n".join(map(str, reported))


def test_the_same_hour_last_year() -> None:
    rows = [ROWS[0] | {"t": AT - timedelta(364, minutes=m)} for m in (61, 60, 1, 0)]
    assert view(r="f.count().over(hours(1), ending=days(364))").test(rows, AT) == {"r": 2}
