"""Unit tests for the feature definitions, using in-memory data. Run them with pytest."""

from datetime import UTC, datetime

from definitions import buying

NOON = datetime(2026, 1, 10, 12, tzinfo=UTC)


def test_only_earlier_orders_count() -> None:
    """An order placed exactly at the query time is excluded."""
    order = {"customer_id": "c1", "items": 1, "returned": None}
    rows = [
        {**order, "order_id": "a", "amount": 20.0, "ordered_at": NOON.replace(hour=9)},
        {**order, "order_id": "b", "amount": 80.0, "ordered_at": NOON},
    ]
    assert buying.test(rows, at=NOON, key="c1") == {"orders_30d": 1, "mean_amount_30d": 20.0}
