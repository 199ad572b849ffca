"""Courier and parcel features that are available at pickup."""

from datetime import datetime

import tondo.features as f

courier = f.Entity("courier", key="courier_id")

deliveries = f.Source(
    "deliveries",
    table="lake.deliveries",
    event_time="delivered_at",
    event_id="parcel_id",
    schema={
        "parcel_id": str,
        "courier_id": str,
        "distance_km": float,
        "picked_up_at": datetime,
        "delivered_at": datetime,
        "minutes": float,  # the label
    },
)

pace = f.FeatureView(
    "pace",
    entity=courier,
    source=deliveries,
    description="Recent delivery speed per courier.",
    features={
        "deliveries_24h": f.count().over(f.hours(24)),
        # A slope ignores the fixed time that every delivery takes, however short it is.
        "minutes_per_km_7d": f.slope(f.col("minutes"), f.col("distance_km")).over(f.days(7)),
    },
    hop=f.minutes(5),  # how closely a window keeps to its length
)
parcel = f.RequestView(
    "parcel",
    request={"distance_km": float},
    description="Parcel attributes supplied in the request.",
    features={
        "distance_km": f.col("distance_km"),
        "travel_minutes": f.col("distance_km") * f.ref("pace:minutes_per_km_7d"),
    },
)

delivery_time = f.FeatureService("delivery_time", [pace, parcel])
