"""Collects a deployment's logged requests for a replay."""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.data.features import flush_to_lake, land_stream
from tondo.app.errors import NotFound
from tondo.app.installation.compose import Platform
from tondo.app.serving.replay.results import ReplayedVersion
from tondo.app.serving.replay.service.log_scan import ReplayPeriod, scan_log
from tondo.app.serving.replay.service.parts import (
    LogPart,
    group_by_version,
    thread_mapper,
    write_part,
)
from tondo.app.serving.replay.service.reasons import Reason, ReasonCounts
from tondo.app.serving.replay.service.scoring import load_version
from tondo.app.serving.replay.service.traffic import FALLBACK_LEVEL, Traffic
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.system.progress import ProgressCallback
from tondo.serving.prediction_logs.buffer import table_name
from tondo.serving.prediction_logs.lake_tables import prediction_tables
from tondo.training.package import Package


class LoggedRequests:
    """The predictions of a period: ``parts`` to replay, and counts of the ``skipped``."""

    def __init__(self, platform: Platform, traffic: Traffic, period: ReplayPeriod) -> None:
        self._platform, self._traffic, self._period = platform, traffic, period
        self._packages: dict[int, Package | None] = {}
        self._rows_by_arm = Counter[tuple[int, str]]()
        self.parts: list[LogPart] = []
        self.skipped = ReasonCounts()

    @property
    def rows(self) -> int:
        """The number of predictions, including the skipped ones."""
        return sum(part.rows for part in self.parts) + self.skipped.rows(*Reason)

    def versions(self) -> list[ReplayedVersion]:
        """Returns the number of predictions by version and arm."""
        counts = sorted(self._rows_by_arm.items())
        return [{"version": version, "arm": arm, "rows": rows} for (version, arm), rows in counts]

    def read(self, folder: Path, advance: ProgressCallback) -> None:
        """Writes the parts into a folder. Raises NotFound if the period has no predictions."""
        self._flush()
        for part in thread_mapper()(lambda item: write_part(*item), self._split(folder)):
            self.parts.append(part)
            advance(f"read the log: {self.rows:,} predictions", 0, 0)
        self._count_fallbacks()
        if not self.rows:
            raise NotFound(
                f"no predictions were logged for {self._traffic.resource.name} in this period",
                " ".join(["Send a request, or use an earlier --since.", *self._traffic.notes()]),
            )
        # The newest predictions may have seen events that arrived after the first flush.
        self._flush()

    def _flush(self) -> None:
        if self._platform.cluster() is not None:
            flush_to_lake(self._platform, self._platform.library())
            return
        # A stopped platform may have served events that had not reached the lake yet.
        for source in self._platform.library().sources():
            land_stream(self._platform, source)

    def _split(self, folder: Path) -> Iterator[tuple[LogPart, pa.Table]]:
        numbers = itertools.count()
        for batches in self._scan(self._traffic.spec.family):
            for version, rows in group_by_version(map(self._traffic.select, batches)):
                for entry in rows["arm"].value_counts().to_pylist():
                    self._rows_by_arm[version, entry["values"]] += entry["counts"]
                if (package := self._package(version)) is None:
                    self.skipped.add(Reason.MISSING_VERSION, rows)
                else:
                    path = folder / f"part-{next(numbers)}.spine"
                    yield LogPart(path, version, package, rows.num_rows), rows

    def _count_fallbacks(self) -> None:
        family = self._traffic.fallback_family
        columns = ["request_id", "row", "family", "version", "degradation", self._period.column]
        is_fallback = (pc.field("degradation") == FALLBACK_LEVEL) & (pc.field("family") == family)
        is_fallback &= pc.field("version") > 0  # the constants there are another deployment's
        for rows in itertools.chain.from_iterable(self._scan(family, columns)) if family else ():
            self.skipped.add(Reason.FALLBACK, rows.filter(is_fallback))

    def _scan(self, family: str, columns: Sequence[str] = ()) -> Iterator[Iterator[pa.Table]]:
        """Yields the batches of each of a family's log tables."""
        lake = self._platform.lake()
        for table in prediction_tables(lake, table_name(family)):
            if snapshot := LakeEvents(lake, table).latest():
                with lake.reading(table, snapshot):
                    yield scan_log(lake, table, snapshot, self._period, columns)

    def _package(self, version: int) -> Package | None:
        if version not in self._packages:
            self._packages[version], spec = None, self._traffic.spec
            with suppress(NotFound):
                _, self._packages[version] = load_version(
                    self._platform, spec.family, version, spec.part
                )
        return self._packages[version]
