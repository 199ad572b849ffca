"""Makes an erasure a standing rule, and lifts it for the rows without times of readmitted keys."""

from __future__ import annotations

from collections.abc import Collection, Iterator

import pyarrow as pa

from tondo.app.errors import NotFound
from tondo.app.governance.erasure.service.scope import ErasureScope
from tondo.app.governance.erasure.service.survey import Survey
from tondo.app.installation.audit_log.record import PLATFORM_KIND, audit_attempt
from tondo.app.installation.compose import Platform
from tondo.app.installation.handover_marker import refuse_during_handover
from tondo.app.installation.standing_erasures import edit_ledger, follow_definitions, key_columns
from tondo.features.definitions.sources import Source
from tondo.features.definitions.subject import Subject
from tondo.features.erasures.erased_keys import micros_or
from tondo.features.erasures.hashes import NO_TIME
from tondo.features.erasures.key_text import subject_texts
from tondo.features.offline.lake import Condition
from tondo.features.offline.tables.lake_events import LakeEvents


def remember_keys(survey: Survey, erasure_ids: Collection[str]) -> None:
    """Keeps the subject's rows up to now out for good. Call it before any of them is removed."""
    scope, platform = survey.scope, survey.platform
    if scope.is_copy and platform.settings.state.url:
        return  # the lake is the original's, which records its own erasures
    if not scope.is_backup:
        scope.original_rows.erased_at = platform.clock.now()
    if not (now := scope.original_rows.erased_at):
        return  # a restore repeats an erasure that the ledger already has
    with edit_ledger(platform) as ledger:
        name = ledger.open_rule(scope.subject.entity, scope.lineage.project)
        hashes = ledger.hashes(name).with_keys(
            subject_texts(scope.subject), now, frozenset(erasure_ids)
        )
        for source, rows in (*survey.external_rows, *_future_lake_rows(scope, now)):
            for names in scope.lineage.table(source.table).erased:
                if set(rows.column_names).issuperset(names):
                    keys = [rows[column].combine_chunks() for column in names]
                    event_times = micros_or(rows[source.event_time], NO_TIME)
                    hashes = hashes.with_future_events(keys, event_times)
        ledger.set_hashes(name, hashes, now)
        ledger.rules[name].add_erased_columns(key_columns(scope.lineage))
    follow_definitions(platform)


def _future_lake_rows(scope: ErasureScope, now: int) -> Iterator[tuple[Source, pa.Table]]:
    """Yields the subject's stored rows whose event time has yet to come."""
    lake = scope.platform.lake()
    for table in filter(scope.lineage.has_entity, {*scope.lineage.sources} & {*lake.tables()}):
        source, events = scope.lineage.sources[table][-1].item, LakeEvents(lake, table)
        subject = scope.subject.with_key_columns(scope.lineage.table(table).erased)
        schema = lake.describe(table).schema
        if source.event_time in schema.names:
            names = list(dict.fromkeys([*subject.required_columns(schema), source.event_time]))
            where = [Condition(source.event_time, ">", now)]
            for rows in events.pieces(events.latest(), names, where):
                yield source, rows.filter(subject.row_mask(rows))


def readmit(platform: Platform, subject: Subject) -> int:
    """Accepts the keys' rows without times again, and returns how many of them had been erased.

    Raises NotFound if none had.
    """
    platform.require_primary()
    refuse_during_handover(platform.home)
    follow_definitions(platform)
    entity, texts, readmitted = subject.entity.name, subject_texts(subject).to_pylist(), set[str]()
    attempt = audit_attempt(
        platform, PLATFORM_KIND, "erasures", "readmit", entity, is_sensitive=True
    )
    with attempt, edit_ledger(platform) as ledger:
        for name in (name for name, rule in ledger.rules.items() if entity in rule.entity_names):
            hashes, now = ledger.hashes(name), platform.clock.now()
            readmitted.update(filter(hashes.has_key, texts))
            ledger.set_hashes(name, hashes.with_readmitted(texts, now), now)
        if not readmitted:
            raise NotFound(
                f"no erasure of {entity} has such a key, so its rows are accepted already",
                "Check the key's spelling, and the entity's name in: tondo features erasures",
            )
    return len(readmitted)


def forget_lost_keys(platform: Platform) -> list[str]:
    """Removes the rules whose secret is gone, and returns the names of their entities."""
    attempt = audit_attempt(platform, PLATFORM_KIND, "erasures", "forget lost keys")
    with attempt, edit_ledger(platform) as ledger:
        lost = {name: ledger.rules[name] for name in ledger.rules if not ledger.has_secret(name)}
        for name in lost:
            ledger.forget(name)
    return sorted({name for rule in lost.values() for name in rule.entity_names})
