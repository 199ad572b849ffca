"""Records in each commit of predictions how its table was scored, and finds a model's tables."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

import orjson

from tondo.app.errors import DamagedData
from tondo.app.installation.table_owners import TABLE_PROJECT_KEY
from tondo.app.models.batch.service.input_rows import Covered
from tondo.features.offline.external.table import short_digest
from tondo.features.offline.lake import MARK_PREFIX, Lake

PREDICTED_AT = "predicted_at"
"""The column with the time at which a table's row was scored."""
PREDICTED_FROM = "predicted_from"
"""The column with the table that a row came from. Two tables may have the same ids."""
_FORMAT = 1


@dataclass(frozen=True, slots=True)
class ScoredTable:
    """How a model family or a chain has scored a table.

    Attributes:
        time_column: The column with the time of the features.
        version: The version that scored last.
        at: When it did, in UTC µs.
        has_outputs: False if the rows are embeddings or ranked items, which are not monitored.
        covered: What is known to be scored, by input table and pinned version. It only saves work.
    """

    table: str
    family: str
    time_column: str
    version: int
    at: int
    has_outputs: bool
    covered: Mapping[str, Covered] = field(default_factory=dict)
    format: int = _FORMAT

    def summary_entry(self) -> dict[str, str]:
        """Returns the entry for a commit's summary, which later commits inherit."""
        return {_summary_key(self.family): orjson.dumps(self).decode()}


def parse_scored_table(summary: Mapping[str, str], family: str) -> ScoredTable | None:
    """Returns a family's record from a table's summary. Earlier releases wrote none."""
    if not (text := summary.get(_summary_key(family))):
        return None
    data = orjson.loads(text)
    if data["format"] > _FORMAT:
        raise DamagedData(f"{data['table']} was scored by a newer release", "Upgrade Tondo.")
    covered = {name: Covered(**each) for name, each in data["covered"].items()}
    return ScoredTable(**data | {"covered": covered})


def register_table(lake: Lake, family: str, table: str) -> None:
    """Lets ``scored_tables`` find a table without opening all others."""
    if table not in (names := _registered_tables(lake, family)):
        lake.write_document(_document_name(family), orjson.dumps([*names, table]).decode())


def scored_tables(lake: Lake, family: str, project: str) -> list[ScoredTable]:
    """Returns a project's tables with a family's predictions, the most recently scored last."""
    names = _registered_tables(lake, family)
    summaries = (
        lake.summary(name, None) for name in {*names}.intersection(names and lake.tables())
    )
    records = (
        parse_scored_table(summary, family)
        for summary in summaries
        if summary.get(TABLE_PROJECT_KEY) == project
    )
    return sorted((each for each in records if each and each.has_outputs), key=lambda each: each.at)


def _registered_tables(lake: Lake, family: str) -> list[str]:
    names: list[str] = orjson.loads(lake.read_document(_document_name(family)) or "[]")
    return names


def _summary_key(family: str) -> str:
    return f"{MARK_PREFIX}scored.{short_digest([family])}"


def _document_name(family: str) -> str:
    return f"scored-{short_digest([family])}"
