"""Small sources, lakes and rows for tests of labels. Times are in days after ``START``."""

from datetime import UTC, datetime, timedelta

import pyarrow as pa

import tondo.features as f
from tondo.features.batch.view_test import events_table
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.memory import MemoryLake

START = datetime(2024, 1, 1, tzinfo=UTC)
TIME = pa.timestamp("us", "UTC")
SCHEMA = {"k": str, "shop": int, "id": int, "x": float, "text": str, "old": bool}
SCHEMA |= {"at": datetime, "known": datetime}


def day(number):
    return None if number is None else START + timedelta(days=number)


def micros(time):
    return pa.scalar(time, TIME).value


def source(**options):
    return f.Source("sales", table="lake.sales", event_time="at", **{"schema": SCHEMA, **options})


def lake_of(source, events):
    lake = MemoryLake()
    lake.create(source_table_spec(source))
    if events:
        lake.append(source.table, events_table(source, events))
    return lake
