"""A view that only a request view reads is in use all the same."""

from datetime import datetime

import tondo.features as f
from tondo.app.catalog.definitions import services_reading
from tondo.features.definitions.library import Library


def test_references_are_followed_through_request_views():
    source = f.Source("s", table="lake.s", event_time="at", schema={"k": str, "at": datetime})
    entity = f.Entity("e", key="k")
    read, unread = (
        f.FeatureView(name, entity=entity, source=source, features={"n": f.count()})
        for name in ("read", "unread")
    )
    inner = f.RequestView("inner", request={}, features={"a": f.ref("read:n") + 1})
    outer = f.RequestView("outer", request={}, features={"b": f.ref("inner:a") + 1})
    service = f.FeatureService("svc", [outer])
    library = Library.from_definitions([entity, source, read, unread, inner, outer, service])
    assert services_reading(library, "read") == [service]
    assert services_reading(library, "unread") == []
