"""Features of households, products and their pairs, all from one table of purchases."""

from datetime import datetime

import tondo.features as f

purchases = f.Source(
    "purchases",
    table="lake.purchases",
    event_time="bought_at",
    schema={
        "household_id": int,
        "product_id": int,
        "category": str,
        "week": int,
        "bought_at": datetime,
    },
)

# One row at the end of each week, with its 30 most bought products.
bestsellers = f.Source(
    "bestsellers",
    table="lake.bestsellers",
    event_time="ended_at",
    schema={"ended_at": datetime, "products": list[int]},
    derived=f.Select(
        """
        SELECT ended_at, list(product_id ORDER BY sales DESC, product_id)[:30] AS products
        FROM (
            SELECT date_trunc('week', bought_at) + INTERVAL 7 DAY AS ended_at,
                   product_id, count(*) AS sales
            FROM purchases GROUP BY ALL
        )
        GROUP BY ended_at
        """,
        inputs=[purchases],
    ),
)

days_since = (f.query_time() - f.last(f.col("bought_at"))) / f.days(1)

household = f.FeatureView(
    "household",
    entity=f.Entity("household", key="household_id", type=int),
    source=purchases,
    features={
        "id": f.last(f.col("household_id").cast(str)),  # a tower learns a vector for each string
        "recent": f.last(f.col("product_id"), k=50, distinct=True),
        "bought_84d": f.count().over(f.days(84)),
        "days_since": days_since,
    },
)

product = f.FeatureView(
    "product",
    entity=f.Entity("product", key="product_id", type=int),
    source=purchases,
    features={
        "id": f.last(f.col("product_id").cast(str)),
        "category": f.last(f.col("category")),
        "sold_4d": f.count().over(f.days(4)),
        "sold_84d": f.count().over(f.days(84)),
    },
)

habit = f.FeatureView(
    "habit",
    entity=f.Entity("household_product", key=["household_id", "product_id"], type=int),
    source=purchases,
    features={
        "bought": f.count(),
        "bought_28d": f.count().over(f.days(28)),
        "bought_84d": f.count().over(f.days(84)),
        "days_since": days_since,
    },
)

trends = f.FeatureView(
    "trends",
    entity=f.Entity("everyone", key=()),
    source=bestsellers,
    features={"popular": f.last(f.col("products"))},
)

# Tondo fills in this field for the products that the towers find.
retrieval = f.RequestView(
    "retrieval", request={"similarity": float}, features={"similarity": f.col("similarity")}
)

towers = f.FeatureService("towers", ["household:id", "product:id", "product:category"])
ranking = f.FeatureService("ranking", [household, product, habit, trends, retrieval])
