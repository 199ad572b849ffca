"""The inventory lists what services and models read, once each."""

import tondo.features as f
from tondo.app.catalog.inventory import Inventory
from tondo.app.catalog.resources import StoredResource, make, resource_from_definition

ENTITY = f.Entity("user", key="k")
SOURCE = f.Source("s", table="lake.s", event_time="t", schema={"k": str, "t": "time"})


def view(name, days):
    return f.FeatureView(
        name, entity=ENTITY, source=SOURCE, features={"n": f.count().over(f.days(days))}
    )


def described(uses):
    return sorted((u.view.name, u.view.features["n"].window, u.project, u.is_current) for u in uses)


def test_uses_do_not_multiply_with_models_and_versions_of_a_service():
    """After an erasure, every apply goes through all of them."""
    same, edited = view("same", 1), [view("edited", days) for days in (1, 2, 3)]
    *former, service = (
        resource_from_definition(f.FeatureService("svc", [same, e])) for e in edited
    )
    models = [
        make("ModelFamily", f"{project}.m{n}", {"service": "svc"}, project=project)
        for project in "ab"
        for n in range(50)
    ]
    inventory = Inventory([StoredResource(each, 1, 1, 0, 0) for each in (service, *models)], former)
    read = [("same", 1, False), ("edited", 1, False), ("edited", 2, False)]
    read += [("same", 1, True), ("edited", 3, True)]
    assert described(inventory.model_uses(*inventory.models)) == sorted(
        (name, f.days(days), project, is_current)
        for name, days, is_current in read
        for project in "ab"
    )


def test_an_added_definition_changes_what_a_service_reads():
    service = resource_from_definition(f.FeatureService("svc", ["v:n"]))
    inventory = Inventory([StoredResource(service, 1, 1, 0, 0)], [])
    assert inventory.service_uses("svc") == []
    inventory.add_definitions([view("v", 2)], "a")
    assert [use.view for use in inventory.service_uses("svc")] == [view("v", 2)]
