"""An erasure rebuilds a view in which a join stored the key."""

import pytest

import tondo
from tests.support.app.direct_erasure import erase, parse_subject
from tondo.app.governance.erasure.service import locations
from tondo.app.installation.compose import open_platform

DEFINITIONS = """
import tondo.features as f

customer, shop = f.Entity("customer", key="customer"), f.Entity("shop", key="shop")
orders = f.Source("orders", table="lake.orders", event_time="t",
                  schema={"customer": str, "shop": str, "t": "time"})
buying = f.FeatureView("buying", entity=customer, source=orders, features={"n": f.count()})
selling = f.FeatureView("selling", entity=shop, source=orders,
                        features={"buyer": f.last(f.col("customer"))})
visits = f.Source("visits", table="lake.visits", event_time="t", joins=[selling],
                  schema={"shop": str, "t": "time"})
visiting = f.FeatureView("visiting", entity=shop, source=visits,
                         features={"buyer": f.last(f.col("selling__buyer"))})
"""


@pytest.mark.sampled
@pytest.mark.parametrize("is_interrupted", [False, True])
def test_the_stale_version_is_replaced(tondo_home, tmp_path, is_interrupted):
    project, store = tmp_path / "shop", tondo.open()
    project.mkdir()
    (project / "definitions.py").write_text(DEFINITIONS)
    store.apply(project)
    store.ingest("orders", [{"customer": "c2", "shop": "s1", "t": "2025-01-01T00:00:00Z"}])
    store.ingest("visits", [{"shop": "s1", "t": "2025-01-02T00:00:00Z"}])
    store.materialize("visiting")
    platform = open_platform(None)
    subject = parse_subject(platform.library(), "customer", {"customer": "c2"})

    def is_complete():
        return erase(platform, platform.library(), subject, lambda *_: None)["complete"]

    if is_interrupted:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(locations, "erase_from_event_logs", lambda survey: 1 / 0)
            with pytest.raises(ZeroDivisionError):
                is_complete()
    assert store.get("visiting:*", {"shop": "s1"})["values"] == {"visiting__buyer": "c2"}
    assert is_complete()
    assert store.get("visiting:*", {"shop": "s1"})["values"] == {"visiting__buyer": None}
