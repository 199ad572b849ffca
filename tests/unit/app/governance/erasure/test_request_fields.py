"""The request fields of ``including_request()`` hold the same keys as the source's columns."""

import tondo.features as f
from tondo.app.catalog.inventory import Inventory
from tondo.app.catalog.key_lineage import KeyLineage


def test_a_key_is_found_in_the_requests_of_another_project():
    customer, schema = f.Entity("customer", "buyer"), {"buyer": str, "shop": str, "at": "time"}
    source = f.Source("orders", table="lake.orders", event_time="at", schema=schema)
    features = {"buyers": f.distinct(f.col("buyer")).including_request()}
    view = f.FeatureView("v", entity=f.Entity("shop", "shop"), source=source, features=features)
    inventory = Inventory([], [])
    inventory.add_library(f.Library.from_definitions([customer, view]), "sales")
    inventory.add_library(f.Library.from_definitions([f.FeatureService("s", [view])]), "fraud")
    lineage, uses = KeyLineage(inventory, customer, {}), inventory.service_uses("s")
    assert lineage.table("lake.orders").erased == (("buyer",),)
    assert lineage.classify_plan_output("log", uses, frozenset({"fraud"})).erased == (("buyer",),)
