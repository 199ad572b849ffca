"""The native body is one row or a list of rows, and nothing else."""

import pytest

import tondo.features as f
from tondo.features.errors import BadInput
from tondo.serving.inputs.body import MAX_ROWS, parse_json, read_request
from tondo.serving.inputs.fields import compile_field
from tondo.serving.inputs.plan import RequestShape, request_shape


def test_one_object_is_one_row() -> None:
    """The short form is a request of one row."""
    request = read_request({"entities": {"a": 1}, "request": {"b": 2}})
    assert [(row.entities, row.request) for row in request.rows] == [({"a": 1}, {"b": 2})]
    assert request.at is None


def test_rows_keep_their_order() -> None:
    """The long form keeps its rows in order, each with empty parts where it has none."""
    request = read_request({"rows": [{"entities": {"a": 1}}, {"entities": {"a": 2}}]})
    assert [row.entities["a"] for row in request.rows] == [1, 2]
    assert all(row.request == {} for row in request.rows)


def test_at_is_a_point_in_time() -> None:
    """``at`` is read as UTC µs."""
    assert read_request({"entities": {}, "at": "1970-01-01T00:00:01Z"}).at == 1_000_000


@pytest.mark.parametrize(
    "body",
    [
        [],
        {"rows": []},
        {"rows": {}},
        {"rows": [1]},
        {"rows": [{}], "entities": {}},
        {"rows": [{"at": "1970-01-01T00:00:01Z"}]},
        {"entities": []},
        {"entities": {}, "requests": {}},
        {"entities": {}, "at": None},
        {"entities": {}, "at": "2013-11-02T17:05:00"},
        {"rows": [{}] * (MAX_ROWS + 1)},
    ],
)
def test_another_shape_is_refused(body: object) -> None:
    """A body of any other shape is bad input with a hint."""
    with pytest.raises(BadInput) as refused:
        read_request(body)
    assert refused.value.hint


def test_a_misspelt_field_is_named_with_what_was_meant() -> None:
    """An unknown top-level field comes back with the nearest known one."""
    with pytest.raises(BadInput) as refused:
        read_request({"entites": {}})
    assert "entities" in refused.value.hint


@pytest.mark.parametrize("body", [b"", b"{", b"\xff", b"Na", b'{"a": 1e999}'])
def test_a_body_that_is_not_json_is_refused(body: bytes) -> None:
    """Malformed JSON is bad input that says where it breaks."""
    with pytest.raises(BadInput, match="not JSON"):
        parse_json(body)


ROW = {"entities": {"k": "a", "n": 1}, "request": {"x": 1.5, "at": "2013-11-02T17:05:00Z"}}


@pytest.mark.parametrize(
    "odd",
    [
        ROW,
        {"entities": {"n": 2, "k": None}, "request": {"at": None, "x": None}},
        {"entities": {"k": "a", "n": 1}, "request": {"x": 7, "at": "2013-11-02T17:05:00Z"}},
        {"entities": {"k": "a", "n": 2**63}, "request": ROW["request"]},
        {"entities": {"k": "a", "n": True}, "request": ROW["request"]},
        {"entities": {"k": "a", "other": 1}, "request": ROW["request"]},
        {"entities": {"k": "a"}, "request": ROW["request"]},
        {"entities": {"k": "a", "n": 1, "m": 1}, "request": ROW["request"]},
        {"entities": ROW["entities"]},
        {"entities": [], "request": {}},
        {"entities": ROW["entities"], "requests": {}},
        7,
    ],
)
@pytest.mark.parametrize("fields", [{"x": "float", "at": "time"}, {"x": "float", "at": "str"}])
def test_many_rows_are_read_like_one(odd: object, fields: dict[str, str]) -> None:
    """Among many, a row is taken or refused as it is by itself."""
    shape = RequestShape(
        "svc",
        (compile_field("k", "str"), compile_field("n", "int")),
        tuple(compile_field(name, dtype) for name, dtype in fields.items()),
        *((), (), (), frozenset(), False),
    )

    def read(rows: list[object]) -> object:
        try:
            return shape.rows(read_request({"rows": rows}))[-1]
        except BadInput as error:
            return str(error)

    assert read([ROW] * 60 + [odd]) == read([odd])


@pytest.mark.parametrize("rows", [1, 60])
def test_a_key_may_be_repeated_among_the_fields(rows: int) -> None:
    """If a request view reads it too, and only with the same value."""
    source = f.Source(
        "sales", table="lake.sales", event_time="at", schema={"day": int, "at": "time"}
    )
    day = f.Entity("day", key="day", type=int)
    sold = f.FeatureView("sold", entity=day, source=source, features={"n": f.count()})
    form = f.RequestView("form", request={"day": int}, features={"day": f.col("day")})
    library = f.Library.from_definitions([f.FeatureService("demand", [sold, form])])
    shape = request_shape(f.resolve(library, "demand"))

    def read(**fields: object) -> object:
        row = {"entities": {"day": 3}, "request": fields}
        return shape.rows(read_request({"rows": [row] * rows}))

    assert read() == read(day=3) == [{"day": 3}] * rows
    with pytest.raises(BadInput, match="conflicting values as an entity key and as a request"):
        read(day=4)
