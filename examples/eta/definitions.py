"""A departing flight, and the latest landings of its aircraft and at its destination."""

from datetime import datetime

import tondo.features as f

arrivals = f.Source(
    "arrivals",
    table="lake.arrivals",
    stream="arrivals",
    event_time="landed_at",
    available_at="reported_at",
    event_id="flight_id",
    schema={
        **dict.fromkeys(["flight_id", "carrier", "tailnum", "origin", "dest"], str),
        **dict.fromkeys(["landed_at", "reported_at"], datetime),
        "arr_delay": float,
    },
)
PLAN = {
    **dict.fromkeys(["carrier", "origin", "dest"], str),
    **dict.fromkeys(["distance", "scheduled_minutes", "dep_delay"], float),
    "scheduled_hour": int,
}
trips = f.Source(
    "trips",
    table="lake.trips",
    event_time="departed_at",
    available_at="settled_at",
    event_id="flight_id",
    schema={
        **PLAN,
        **dict.fromkeys(["flight_id", "tailnum"], str),
        **dict.fromkeys(["departed_at", "settled_at"], datetime),
        "arr_delay": float,
    },
)

plane = f.FeatureView(
    "plane",
    entity=f.Entity("aircraft", key="tailnum"),
    source=arrivals,
    features={"last": f.last_events(["dest", "arr_delay"], k=8)},
)
airport = f.FeatureView(
    "airport",
    entity=f.Entity("destination", key="dest"),
    source=arrivals,
    features={"last": f.last_events(["carrier", "arr_delay"], k=8)},
)
trip = f.RequestView("trip", request=PLAN, features={name: f.col(name) for name in PLAN})
eta = f.FeatureService("eta", [trip, plane, airport])
