"""Streams, drift, erasures and language models for the console, with a text in every field."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import orjson
import pyarrow as pa

from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import make, resource_from_definition
from tondo.app.governance.erasure.service.proof import write_proof
from tondo.app.installation.compose import Platform
from tondo.app.installation.gateway_home import LlmHome
from tondo.app.monitoring.quality.service.drift import DriftResult
from tondo.app.monitoring.quality.service.monitor_checks import save_drift_result
from tondo.app.serving.llm.service.assembly import write_default_config
from tondo.app.times import format_time
from tondo.features import Source
from tondo.features.durations import DAY
from tondo.features.offline.ingest import (
    FILE_COLUMN,
    REASON_COLUMN,
    dead_letter_spec,
    store_dead_letters,
)
from tondo.genai_gateway.clock import SystemClock
from tondo.genai_gateway.money.ledger import BlockRequest, Meter
from tondo.genai_gateway.money.sqlite import SqliteLedger
from tondo.serving.monitoring.drift import DriftReport, FeatureDrift
from tondo.serving.prediction_logs.buffer import table_name
from tondo.serving.prediction_logs.lake_tables import LakePredictions
from tondo.serving.prediction_logs.records import BatchOrigin


def observe(platform: Platform, text: str, project: str) -> None:
    """Adds one of each, in which everything that people or data can name is this text."""
    schema = {"card": str, "at": "time"}
    clicks = Source(
        "clicks", table="lake.clicks", event_time="at", stream="clicks", schema=schema, owner=text
    )
    watch = make("Monitor", "watch", {"family": "shop.fraud"}, description=text, project=project)
    with platform.catalog_writer("a test") as catalog:
        catalog.write(
            [Put(replace(resource_from_definition(clicks), project=project), 0), Put(watch, 0)],
            "ann",
            text,
        )
    letters = dead_letter_spec(clicks).schema.empty_table().to_pydict()
    row = {**{name: [None] for name in letters}, REASON_COLUMN: [text], FILE_COLUMN: [text]}
    table = pa.table(row, schema=dead_letter_spec(clicks).schema)
    store_dead_letters(platform.lake(), clicks, [table], "0" * 64)
    _drift(platform, text)
    _answers(platform, text)
    _erasure(platform, text)
    asyncio.run(_spend(platform, text))


def _drift(platform: Platform, segment: str) -> None:
    now = platform.clock.now()
    for until, psi in ((now - DAY, 0.05), (now, 0.4)):
        columns = tuple(
            FeatureDrift("spending__mean_3h", psi, 0.1, 0.0, 0.0, 0.1, 500, each)
            for each in ("", segment)
        )
        report = DriftReport(columns, (segment,))
        save_drift_result(
            platform.home, DriftResult("watch", "shop.fraud", 1, (0, until), 500, report)
        )


def _answers(platform: Platform, card: str) -> None:
    origin = BatchOrigin("fraud", "shop.fraud", 1, "champion", ("card",), (), (), (), "float")
    row = dict.fromkeys(origin.schema.names) | {
        "request_id": "r1",
        "version": 1,
        "arm": "champion",
        "prediction": 0.25,
        "row": 0,
        "degradation": 2,
        "latency_us": 1_500,
        "at": platform.clock.now(),
        "entities": orjson.dumps({"card": card}).decode(),
    }
    rows = [row, {**row, "row": 1, "at": row["at"] + 1}, {**row, "arm": "shadow"}]
    table = table_name("shop.fraud")
    LakePredictions(platform.lake()).append(
        table, pa.Table.from_pylist(rows, origin.schema), "1" * 64
    )


def _erasure(platform: Platform, text: str) -> None:
    place = {"kind": text, "name": text, "how": text, "looked": 1, "rows": 7, "bytes": 0}
    about = {"erasure": "20260101-000000-abcdef", "entity": "card", "key": "scrypt:0", "by": text}
    found = {
        "at": format_time(platform.clock.now()),
        "state": "incomplete",
        "complete": False,
        "rows": 7,
        "places": [place],
        "lookedAgain": {"places": 1, "rows": 0},
        "searched": {"done": True, "files": 3, "bytes": 9, "found": 1},
        "left": [text],
        "outside": [text],
        "remains": [text],
    }
    platform.home.erasures.mkdir()
    write_proof(platform.home.erasures, about | found)


async def _spend(platform: Platform, account: str) -> None:
    home, clock = LlmHome.of(platform), SystemClock()
    write_default_config(home)
    meter = Meter(account, "usd", 100_000_000_000)
    ledger = SqliteLedger(clock, home.ledger)
    try:
        ask = BlockRequest(meter, meter.window(clock.now()), 25_000_000_000, 25_000_000_000)
        await ledger.grant("replica", [ask])
    finally:
        ledger.close()
