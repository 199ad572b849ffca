"""Reports an entity's rows in external tables, which Tondo hides but cannot delete."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from tondo.app.governance.erasure.service.locations import LocationResult
from tondo.app.governance.erasure.service.scope import ErasureScope
from tondo.app.governance.erasure.service.survey import Survey, external_sources, scan_external
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.memory import MemoryLake


def hidden_external_rows(survey: Survey, *, is_first_pass: bool) -> Iterator[LocationResult]:
    """Counts the hidden rows of every external table that has ever had a key of the entity."""
    if not survey.scope.owns_lake:
        return
    scope, counts, owners = survey.scope, dict[str, int](), defaultdict[str, set[str]](set)
    for table, versions in scope.lineage.sources.items():
        if not scope.lineage.has_entity(table) or not (is_first_pass or survey.rows.get(table)):
            continue
        for source in dict.fromkeys(v.item for v in versions if v.item.at and v.item.schema):
            matches = [rows for each, rows in survey.external_rows if each == source]
            counts[str(source.at)] = max([counts.get(str(source.at), 0), *map(len, matches)])
            owners[str(source.at)] |= scope.lineage.table(table).projects - {""}
    for address, count in counts.items():
        description, projects = "hidden from Tondo, but not deleted", tuple(sorted(owners[address]))
        yield LocationResult("external table", address, description, 1, count, projects=projects)


def undeleted_rows(scope: ErasureScope) -> Iterator[str]:
    """Describes each external table that still stores the entity's rows, hidden or not."""
    for source in external_sources(scope):
        table = open_external(source.external_part, MemoryLake())  # which knows no erased keys
        subject = scope.subject.with_key_columns(scope.lineage.table(source.table).erased)
        if count := sum(map(len, scan_external(table, subject))):
            yield (
                f"{source.at} has {count:,} matching rows, which Tondo no longer reads but cannot "
                "delete: delete them at the source, then erase again"
            )
