"""Unit tests for the feature definitions, using in-memory data. Run them with pytest."""

from datetime import UTC, datetime

from definitions import pace

NOON = datetime(2026, 1, 10, 12, tzinfo=UTC)


def test_pace_counts_only_finished_deliveries() -> None:
    """Parcels that are still in transit are excluded."""
    rows = {
        "parcel_id": ["a", "b", "c"],
        "courier_id": ["c1", "c1", "c1"],
        "distance_km": [2.0, 4.0, 3.0],
        "minutes": [16.0, 26.0, 90.0],
        "delivered_at": [NOON.replace(hour=hour) for hour in (9, 10, 13)],
    }
    features = pace.test(rows, at=NOON, key="c1")
    assert features == {"deliveries_24h": 2, "minutes_per_km_7d": 5.0}
