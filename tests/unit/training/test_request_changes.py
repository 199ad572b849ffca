"""Training warns exactly when serving would refuse the champion's requests."""

from itertools import product

import tondo.features as f
from tondo.serving.inputs.body import read_request
from tondo.serving.inputs.plan import request_shape
from tondo.serving.models.chain import Chain, ChainPart, ChainRun
from tondo.serving.models.fallback import restrict_request
from tondo.training.checks.request_changes import request_remarks

ROLES = [(None, None), (int, None), (str, None), (None, int), (None, float), (int, int)]
"""The type of a name as an entity key, and as a request field."""


def plan(*roles):
    views = [f.RequestView("base", request={"z": int}, features={"z": f.col("z")})]
    for name, (key, field) in zip("ab", roles, strict=True):
        if key:
            schema = {name: key, "at": "time"}
            source = f.Source(f"s{name}", table=f"lake.{name}", event_time="at", schema=schema)
            entity = f.Entity(name, key=name, type=key)
            features = {"n": f.count()}
            views.append(f.FeatureView(f"v{name}", entity=entity, source=source, features=features))
        if field:
            views.append(
                f.RequestView(f"r{name}", request={name: field}, features={"x": f.col(name)})
            )
    return f.resolve(f.Library.from_definitions([f.FeatureService("s", views)]), "s")


def is_refused(old, new):
    values, shape = {"int": 1, "float": 1.5, "str": "x"}, request_shape(old)
    body = {
        "entities": {each.name: values[each.dtype] for each in shape.keys},
        "request": {each.name: values[each.dtype] for each in shape.fields},
    }
    try:
        request_shape(new).read(body, 0)
    except f.BadInput:
        return True
    return False


def test_the_warning_agrees_with_serving():
    plans = [plan(*roles) for roles in product(ROLES, repeat=2)]
    for old, new in product(plans, repeat=2):
        assert bool([*request_remarks(old, new)]) == is_refused(old, new)


def test_a_field_can_become_a_key_without_breaking_callers():
    assert not is_refused(plan((None, int), (None, None)), plan((int, int), (None, None)))


def test_chains_and_fallbacks_accept_such_a_key_too():
    shape = request_shape(plan((int, int), (None, None)))
    request = read_request({"entities": {}, "request": {"a": 7, "z": 1}})
    part = ChainPart("only", "m")
    _, for_part = ChainRun(Chain((part,), {}), request, lambda _: shape).build_part_request(part)
    for each in (for_part, restrict_request(request, shape)):
        assert shape.rows(each) == [{"a": 7, "z": 1}]
