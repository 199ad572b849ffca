"""Feature definitions for predicting, at departure, whether a flight will arrive late.

A flight is late if its arrival delay exceeds 15 minutes.
"""

from datetime import datetime

from tondo.features import (
    Entity,
    FeatureService,
    FeatureView,
    RequestView,
    Source,
    col,
    count,
    days,
    decayed_mean,
    events,
    hours,
    last,
    mean,
    median,
    query_time,
    ref,
)

LATE = 15.0

carrier = Entity(
    "carrier", key="carrier", description="An airline, identified by its two-letter code."
)
origin = Entity("origin", key="origin", description="A departure airport.")
route = Entity(
    "route", key=("origin", "dest"), type=(str, str), description="An origin and a destination."
)
station = Entity(
    "station", key=("origin", "carrier"), type=(str, str), description="An airline at an airport."
)
tail = Entity("tail", key="tailnum", description="An aircraft, identified by its tail number.")

landings = Source(
    "landings",
    table="lake.landings",
    stream="landings",
    event_time="landed_at",
    available_at="reported_at",
    event_id="flight_id",
    bucket_by="tailnum",
    description="Flight arrivals. The arrival delay is not known before this event.",
    schema={
        "flight_id": str,
        "carrier": str,
        "tailnum": str,
        "origin": str,
        "dest": str,
        "arr_delay": float,
        "landed_at": datetime,
        "reported_at": datetime,
    },
)
carrier_delay = FeatureView(
    "carrier_delay",
    entity=carrier,
    source=landings,
    owner="eta",
    description="Recent arrival delays per airline.",
    features={
        "flights_3h": count().over(hours(3)),
        "flights_24h": count().over(hours(24)),
        "delay_mean_3h": mean(col("arr_delay")).over(hours(3)),
        "delay_mean_24h": mean(col("arr_delay")).over(hours(24)),
        "delay_mean_7d": mean(col("arr_delay")).over(days(7)),
        "late_share_3h": mean(col("arr_delay") > LATE).over(hours(3)),
        "late_share_24h": mean(col("arr_delay") > LATE).over(hours(24)),
        "late_share_7d": mean(col("arr_delay") > LATE).over(days(7)),
        "trend": ref("delay_mean_3h") - ref("delay_mean_24h"),
    },
)
departures = Source(
    "departures",
    table="lake.departures",
    stream="departures",
    event_time="departed_at",
    available_at="reported_at",
    event_id="flight_id",
    bucket_by="origin",
    joins=[carrier_delay],
    description="Flight departures, reported five minutes after leaving the gate.",
    schema={
        "flight_id": str,
        "carrier": str,
        "tailnum": str,
        "origin": str,
        "dest": str,
        "dep_delay": float,
        "departed_at": datetime,
        "reported_at": datetime,
    },
)
weather = Source(
    "weather",
    table="lake.weather",
    stream="weather",
    event_time="observed_at",
    available_at="published_at",
    event_id="report_id",
    bucket_by="origin",
    description="Hourly weather reports, published at the end of each hour.",
    schema={
        "report_id": str,
        "origin": str,
        "temp": float,
        "dewp": float,
        "humid": float,
        "wind_dir": float,
        "wind_speed": float,
        "wind_gust": float,
        "precip": float,
        "pressure": float,
        "visib": float,
        "observed_at": datetime,
        "published_at": datetime,
    },
)

flights = Source(
    "flights",
    table="lake.flights",
    event_time="departed_at",
    available_at="settled_at",
    event_id="flight_id",
    bucket_by="tailnum",
    description="The training spine: departed flights, available once their outcome is final.",
    schema={
        "flight_id": str,
        "carrier": str,
        "flight": int,
        "tailnum": str,
        "origin": str,
        "dest": str,
        "distance": float,
        "scheduled_at": datetime,
        "departed_at": datetime,
        "landed_at": datetime,
        "settled_at": datetime,
        "scheduled_minutes": float,
        "scheduled_hour": int,
        "scheduled_weekday": int,
        "dep_delay": float,
        "arr_delay": float,
    },
)

origin_congestion = FeatureView(
    "origin_congestion",
    entity=origin,
    source=departures,
    owner="eta",
    description="Recent departure counts and delays per airport.",
    features={
        "departures_1h": count().over(hours(1)),
        "dep_delay_mean_1h": mean(col("dep_delay")).over(hours(1)),
        "late_share_1h": mean(col("dep_delay") > LATE).over(hours(1)),
    },
)
origin_excess = FeatureView(
    "origin_excess",
    entity=origin,
    source=departures,
    owner="eta",
    description="Departure delay per airport, relative to each airline's recent arrival delay.",
    features={
        "delay_mean_3h": mean(col("dep_delay") - col("carrier_delay__delay_mean_3h")).over(
            hours(3)
        ),
    },
)
station_delay = FeatureView(
    "station_delay",
    entity=station,
    source=departures,
    owner="eta",
    description="Late departures per airline and airport. The most recent ones weigh most.",
    features={"late_share": decayed_mean(col("dep_delay") > LATE, half_life=hours(1))},
)
route_delay = FeatureView(
    "route_delay",
    entity=route,
    source=landings,
    owner="eta",
    description="Recent arrival delays per route.",
    features={
        "flights_24h": count().over(hours(24)),
        "delay_mean_24h": mean(col("arr_delay")).over(hours(24)),
        "delay_mean_7d": mean(col("arr_delay")).over(days(7)),
        "late_share_7d": mean(col("arr_delay") > LATE).over(days(7)),
        # Routes have from one flight a week to dozens a day, so no time window suits them all.
        "delay_mean_last_3": mean(col("arr_delay")).over(events(3)),
        "delay_median_last_10": median(col("arr_delay")).over(events(10)),
    },
)
tail_history = FeatureView(
    "tail_history",
    entity=tail,
    source=landings,
    owner="eta",
    ttl=days(7),
    description="Recent delays per aircraft.",
    features={
        "last_delay": last(col("arr_delay")),
        "last_landed_at": last(col("landed_at")),
        "minutes_since_landing": (query_time() - ref("last_landed_at")) / 60.0,
        "landings_24h": count().over(hours(24)),
        "delay_mean_24h": mean(col("arr_delay")).over(hours(24)),
    },
)
airport_weather = FeatureView(
    "airport_weather",
    entity=origin,
    source=weather,
    owner="eta",
    ttl=hours(6),
    description="The airport's latest weather report, unless it is stale.",
    features={
        "temp": last(col("temp")),
        "dewp": last(col("dewp")),
        "humid": last(col("humid")),
        "wind_speed": last(col("wind_speed")),
        "wind_gust": last(col("wind_gust")),
        "precip": last(col("precip")),
        "pressure": last(col("pressure")),
        "visib": last(col("visib")),
    },
)

leg = RequestView(
    "leg",
    request={
        "distance": float,
        "scheduled_minutes": float,
        "scheduled_hour": int,
        "scheduled_weekday": int,
    },
    description="Schedule features. Hour and weekday are in the airport's local time.",
    features={
        "distance": col("distance"),
        "scheduled_minutes": col("scheduled_minutes"),
        "pace": col("distance") / col("scheduled_minutes"),
        "hour": col("scheduled_hour"),
        "weekday": col("scheduled_weekday"),
    },
)
gate = RequestView(
    "gate",
    request={"dep_delay": float},
    description="The flight's departure delay, for callers that can supply it.",
    features={"dep_delay": col("dep_delay")},
)

HISTORY: list[FeatureView | str] = [
    carrier_delay,
    origin_congestion,
    origin_excess,
    route_delay,
    "tail_history:last_delay",
    "tail_history:minutes_since_landing",
    "tail_history:landings_24h",
    "tail_history:delay_mean_24h",
    airport_weather,
    station_delay,
]

arrival_delay = FeatureService(
    "arrival_delay",
    [*HISTORY, leg],
    clock="replay",
    owner="eta",
    description="Historical and schedule features, used by the deployed model.",
)
arrival_delay_with_dep_delay = FeatureService(
    "arrival_delay_with_dep_delay",
    [*HISTORY, leg, gate],
    clock="replay",
    owner="eta",
    description="Historical and schedule features, plus the flight's departure delay.",
)
arrival_delay_request_only = FeatureService(
    "arrival_delay_request_only",
    [leg],
    clock="replay",
    owner="eta",
    description="A baseline with schedule features only.",
)
arrival_delay_request_with_dep_delay = FeatureService(
    "arrival_delay_request_with_dep_delay",
    [leg, gate],
    clock="replay",
    owner="eta",
    description="A baseline with schedule features and the departure delay only.",
)
