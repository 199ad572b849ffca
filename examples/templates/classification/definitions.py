"""Customer and order features that are available at checkout."""

from datetime import datetime

import tondo.features as f

customer = f.Entity("customer", key="customer_id")

orders = f.Source(
    "orders",
    table="lake.orders",
    event_time="ordered_at",
    event_id="order_id",
    schema={
        "order_id": str,
        "customer_id": str,
        "amount": float,
        "items": int,
        "ordered_at": datetime,
        "returned": bool,  # the label: empty while the order may still be returned
    },
)
returns = f.Source(
    "returns",
    table="lake.returns",
    event_time="returned_at",
    event_id="order_id",
    schema={"order_id": str, "customer_id": str, "returned_at": datetime},
)

buying = f.FeatureView(
    "buying",
    entity=customer,
    source=orders,
    description="Recent purchases per customer.",
    features={
        "orders_30d": f.count().over(f.days(30)),
        "mean_amount_30d": f.mean(f.col("amount")).over(f.days(30)),
    },
    hop=f.hours(1),  # how closely a window keeps to its length
)
returning = f.FeatureView(
    "returning",
    entity=customer,
    source=returns,
    description="Recent returns per customer.",
    features={"returns_30d": f.count().over(f.days(30))},
    hop=f.hours(1),
)
basket = f.RequestView(
    "basket",
    request={"amount": float, "items": int},
    description="Order attributes supplied in the request.",
    features={
        "amount": f.col("amount"),
        "items": f.col("items"),
        "against_usual": f.col("amount") / f.ref("buying:mean_amount_30d"),
    },
)

return_risk = f.FeatureService("return_risk", [buying, returning, basket])
