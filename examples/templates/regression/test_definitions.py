"""Unit tests for the feature definitions, using in-memory data. Run them with pytest."""

from datetime import UTC, datetime

from definitions import pace

NOON = datetime(2026, 1, 10, 12, tzinfo=UTC)


def test_pace_counts_only_finished_deliveries() -> None:
    """Parcels that are still in transit are excluded."""
    parcel = {"courier_id": "c1", "distance_km": 2.0, "picked_up_at": NOON.replace(hour=8)}
    rows = [
        {**parcel, "parcel_id": "a", "minutes": 10.0, "delivered_at": NOON.replace(hour=9)},
        {**parcel, "parcel_id": "b", "minutes": 90.0, "delivered_at": NOON.replace(hour=13)},
    ]
    features = pace.test(rows, at=NOON, key="c1")
    assert features == {"deliveries_24h": 1, "minutes_per_km_7d": 5.0}
