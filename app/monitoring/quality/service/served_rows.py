"""Reads served inputs and predictions from the replicas' histograms and the prediction log."""

from __future__ import annotations

from collections.abc import Sequence

from tondo.app.data.features import NON_SHADOW_FILTER, spine_from_log
from tondo.app.errors import NotFound, Unavailable
from tondo.app.installation.cluster import connect
from tondo.app.installation.stores.installation import Installation
from tondo.app.monitoring.quality.service.input_ledger import InputHistograms, InputLedger
from tondo.features.durations import MINUTE
from tondo.features.offline.lake import Condition
from tondo.features.offline.log_sample import sample_log
from tondo.features.offline.shuffle.row_sample import RowSample
from tondo.features.offline.tables.maintenance import MaintainedLake
from tondo.features.online.recomputing.positions import REQUEST_TIME_COLUMN
from tondo.serving.prediction_logs.buffer import table_name
from tondo.serving.prediction_logs.lake_tables import prediction_tables
from tondo.training.package import Package


def read_served_rows(
    lake: MaintainedLake, package: Package, version: int, window: tuple[int, int]
) -> RowSample:
    """Samples the features, entity keys and request fields logged in a window (UTC µs).

    Raises NotFound if the version has never logged a prediction.
    """
    plan, family = package.plan, package.manifest.family
    columns = ["at", "entities", "request", *(output.column for output in plan.outputs)]
    filters = [Condition("service", "==", plan.name), Condition("version", "==", version)]
    sample = sample_predictions(lake, family, columns, window, filters + one_row_per_list(package))
    if sample is None:
        raise NotFound(
            f"{family}:{version} has no logged predictions",
            "Send requests to the model, or compare labeled rows instead (rows: labelled).",
        )
    rows = sample.rows
    spine = spine_from_log(rows, plan).drop_columns([REQUEST_TIME_COLUMN])
    for name in spine.column_names:
        rows = rows.append_column(name, spine.column(name))
    return RowSample(rows, sample.total)


def one_row_per_list(package: Package) -> list[Condition]:
    """Returns the log's filter with which a recommender's user counts once, not once per item."""
    return [Condition("row", "==", 0)] if package.manifest.candidates else []


def sample_predictions(
    lake: MaintainedLake,
    family: str,
    columns: Sequence[str],
    window: tuple[int, int],
    where: Sequence[Condition] = (),
) -> RowSample | None:
    """Samples a model family's logged predictions in a time window (UTC µs).

    Only log tables that contain ``columns`` are read. Returns None if there are no such tables.
    """
    tables = [
        name
        for name in prediction_tables(lake, table_name(family))
        if set(columns) <= set(lake.describe(name).schema.names)
    ]
    time_filters = Condition("at", ">=", window[0]), Condition("at", "<", window[1])
    filters = [NON_SHADOW_FILTER, *where, *time_filters]
    return sample_log(lake, tables, columns, filters) if tables else None


def collect_input_histograms(platform: Installation) -> None:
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
    platform: Installation, digest: str, window: tuple[int, int]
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
