"""A read for a past time does not depend on when the view was materialized."""

from tondo import open as open_store

DEFINITIONS = """
import tondo.features as f

orders = f.Source("orders", table="lake.orders", event_time="t", schema={"k": str, "t": "time"})
view = f.FeatureView("v", entity=f.Entity("k", key="k"), source=orders, features={"n": f.count()})
"""


def test_reads_before_the_cutoff_count_all_earlier_events(tondo_home, tmp_path):
    (project := tmp_path / "shop").mkdir()
    (project / "definitions.py").write_text(DEFINITIONS)
    store, hours = open_store(), []
    store.apply(project)
    for new_hours, cutoff in [([1, 5], 3), ([2, 4], 7), ([0], 9)]:
        hours += new_hours
        store.ingest("orders", [{"k": "a", "t": f"2025-01-01T0{h}:30Z"} for h in new_hours])
        store.materialize("v", f"2025-01-01T0{cutoff}:00Z")
        for at in range(2, cutoff + 1):
            values = store.get("v:n", {"k": "a"}, at=f"2025-01-01T0{at}:00Z")["values"]
            assert values == {"v__n": sum(hour < at for hour in hours)}
