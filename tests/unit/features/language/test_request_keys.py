"""A request counts only for its own entity."""

import pytest

import tondo.features as f
from tondo.features.errors import DefinitionError

SHOP, SCHEMA = f.col("shop"), {"card": str, "shop": str, "at": "time"}
SOURCE = f.Source("s", table="lake.s", event_time="at", schema=SCHEMA)
CARDS = f.FeatureView(
    "cards", entity=f.Entity("card", "card"), source=SOURCE, features={"fav": f.last(SHOP)}
)


def resolve(event_key, lookup_key, source=SOURCE):
    features = {"n": f.count().including_request() + 1}
    entity = f.Entity("shop", "shop")
    view = f.FeatureView(
        "v", entity=entity, source=source, key={"shop": event_key}, features=features
    )
    role = view.as_("r", key={"shop": lookup_key})
    return f.resolve(f.Library(), f.FeatureService("s", [CARDS, role]))


@pytest.mark.parametrize("event_key", ["shop", SHOP.lower()])
@pytest.mark.parametrize("lookup_key", [f.ref("cards:fav"), f.lit("a"), SHOP.upper()])
def test_the_key_of_another_entity_is_refused(event_key, lookup_key):
    with pytest.raises(DefinitionError, match="for another entity"):
        resolve(event_key, lookup_key)


def test_the_key_of_the_event_is_accepted():
    assert "store" in resolve("shop", "store").key_columns
    assert resolve(SHOP.lower(), SHOP.lower()).computed_keys
    joined = f.Source("j", table="lake.j", event_time="at", schema=SCHEMA, joins=[CARDS])
    assert resolve("cards__fav", f.ref("cards:fav"), joined).computed_keys
