"""Reads served inputs and predictions from the replicas' histograms and the prediction log."""

from __future__ import annotations

from collections.abc import Sequence

import pyarrow as pa

from tondo.app.data.service.prediction_table import prediction_tables
from tondo.app.data.service.served_log import NON_SHADOW_FILTER, sample_windows, spine_from_log
from tondo.app.errors import NotFound, Unavailable
from tondo.app.installation.cluster import connect
from tondo.app.installation.compose import Platform
from tondo.app.monitoring.service.input_ledger import InputHistograms, InputLedger
from tondo.features.durations import MINUTE
from tondo.features.offline.lake import Condition
from tondo.features.offline.maintenance import MaintainedLake
from tondo.features.online.consistency import REQUEST_TIME_COLUMN
from tondo.serving.prediction_logs.buffer import table_name
from tondo.training.package import Package


def read_served_rows(
    lake: MaintainedLake, package: Package, version: int, window: tuple[int, int]
) -> pa.Table:
    """Returns the features, entity keys and request fields logged in a window (UTC µs).

    Raises NotFound if the version has never logged a prediction.
    """
    plan, family = package.plan, package.manifest.family
    columns = ["at", "entities", "request", *(output.column for output in plan.outputs)]
    filters = [Condition("service", "==", plan.name), Condition("version", "==", version)]
    tables = read_predictions(lake, family, columns, window, filters)
    if not tables:
        raise NotFound(
            f"{family}:{version} has no logged predictions",
            "Send requests to the model, or compare labeled rows instead (rows: labelled).",
        )
    # Skip empty tables, which may belong to versions with an incompatible schema.
    rows = pa.concat_tables([table for table in tables if table.num_rows] or tables[:1])
    spine = spine_from_log(rows, plan).drop_columns([REQUEST_TIME_COLUMN])
    for name in spine.column_names:
        rows = rows.append_column(name, spine.column(name))
    return rows


def read_predictions(
    lake: MaintainedLake,
    family: str,
    columns: Sequence[str],
    window: tuple[int, int],
    where: Sequence[Condition] = (),
) -> list[pa.Table]:
    """Reads a model family's logged predictions in a time window (UTC µs).

    Only log tables that contain ``columns`` are read. Large logs are sampled in slices spread over
    the window.
    """
    return [
        lake.scan(
            name,
            columns=columns,
            where=[
                NON_SHADOW_FILTER,
                *where,
                Condition("at", ">=", start),
                Condition("at", "<", end),
            ],
        )
        for name in prediction_tables(lake, table_name(family))
        if set(columns) <= set(lake.describe(name).schema.names)
        for start, end in sample_windows(lake.spans(name, "at"), window)
    ]


def collect_input_histograms(platform: Platform) -> None:
    """Collects the replicas' input histograms and stores them in the ledger.

    Raises Unavailable if any replica did not respond, after saving the other counts.
    """
    from tondo.serving.on_ray import take_inputs

    cluster = platform.cluster()
    if cluster is None:
        return
    connect(cluster)
    counts, unresponsive_replicas = take_inputs(platform.settings.serving.places)
    InputLedger(platform.home.inputs).add(counts, platform.clock.now())
    if unresponsive_replicas:
        raise Unavailable(
            f"{unresponsive_replicas} replicas did not report input statistics", "Try again."
        )


def input_histograms(
    platform: Platform, digest: str, window: tuple[int, int]
) -> tuple[InputHistograms | None, str]:
    """Returns a model's histograms for a window (UTC µs), plus any missing-data warning.

    The histograms are None if the stored counts do not cover the window.
    """
    (start, end), warning = window, ""
    ends_now = platform.clock.now() - end < MINUTE
    try:
        collect_input_histograms(platform)
    except Exception as error:  # fall back to the counts that are already stored
        warning = f"the latest requests may be missing: {error}"
    now = platform.clock.now()
    if ends_now:  # the counts were stored at this moment, which may be in the ledger's next span
        end = max(end, now + 1)
    return InputLedger(platform.home.inputs).seen(digest, start, end, now), warning
