"""A model gets the event id of a request, even if another model uses it as an entity key."""

import tondo.features as f
from tondo.serving.inputs.body import Request, Row
from tondo.serving.inputs.plan import request_shape
from tondo.serving.models.chain import Chain, ChainPart, ChainRun
from tondo.serving.models.fallback import restrict_request
from tondo.serving.openapi import native_request_schema

SCHEMA = {"order": str, "card": str, "at": "time"}
SOURCE = f.Source("s", table="lake.s", event_time="at", event_id="order", schema=SCHEMA)
KEYS = {"order": "o1", "card": "c1"}
REQUEST = Request((Row(KEYS, {}),), None)


def shape_for(key):
    features = {"n": f.count().including_request()}
    view = f.FeatureView("v", entity=f.Entity(key, key), source=SOURCE, features=features)
    return request_shape(f.resolve(f.Library(), f.FeatureService("s", [view])))


def test_a_fallback_or_another_arm_gets_the_id():
    shape = shape_for("card")
    assert shape.rows(restrict_request(REQUEST, shape)) == [KEYS]


def test_a_part_of_a_chain_gets_the_id():
    shapes = {key: shape_for(key) for key in KEYS}
    chain = Chain(tuple(ChainPart(key, key) for key in KEYS), {})
    _, request = ChainRun(chain, REQUEST, lambda part: shapes[part.name]).build_part_request(
        chain.parts[1]
    )
    assert shapes["card"].rows(request) == [KEYS]


def test_the_openapi_schema_explains_the_id():
    request = native_request_schema(shape_for("card"))["anyOf"][0]["properties"]["request"]
    assert "counts once" in request["properties"]["order"]["description"]
    assert "required" not in request
