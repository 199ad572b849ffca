"""Describes how a change to a source affects the rows already in its table."""

from __future__ import annotations

from collections.abc import Iterator

from tondo.features.definitions.derivations import upstream_sources
from tondo.features.definitions.sources import APPENDED_AT_COLUMN, Source
from tondo.features.durations import FOREVER, duration


def retroactive_effects(old: Source, new: Source) -> Iterator[str]:
    """Yields a note for each source change that retroactively affects stored rows."""
    if any(each.table == old.table for each in upstream_sources(new)):
        return
    if old.is_hybrid or new.is_hybrid:
        yield from _hybrid_effects(old, new)
        if old.at and new.at and old.is_hybrid != new.is_hybrid:
            old, new = old.external_part, new.external_part
    if old.table != new.table:
        yield f"rows in {old.table} will no longer be used and are not copied to {new.table}"
        if new.topic and old.stream == new.stream:
            yield (
                "existing dead letters can no longer be replayed; to read the topic from the "
                "beginning, also rename the source"
            )
        return
    if {*old.id_columns} != {*new.id_columns}:
        yield f"event_id= applies to stored rows too: {_describe_deduplication(old, new)}"
    if new.id_columns and old.duplicate_window != new.duplicate_window:
        yield f"duplicates_within= applies to stored rows too: {_describe_window(new)}"
    if old.event_time != new.event_time:
        time_phrase = "no event time" if new.has_facts else f"{new.event_time} as their event time"
        yield f"event_time= applies to stored rows too: they now have {time_phrase}"
    if _describe_availability(old) != _describe_availability(new):
        yield (
            "available_at= applies to stored rows too: their availability is now based on "
            f"{_describe_availability(new)}"
        )
    if old.sequence != new.sequence:
        yield (
            "sequence= applies to stored rows too: first() and last() now order rows with equal "
            f"timestamps by {new.sequence or 'value'}"
        )
    if old.lateness != new.lateness:
        yield (
            "lateness= applies to stored rows too: "
            f"{_describe_lateness(old.lateness, new.lateness)}"
        )
    if old.before_image != new.before_image:
        effects = {old.before_image: "count as events", new.before_image: "are subtracted"}
        row_notes = (
            f"rows with {flag} = true now {text}" for flag, text in effects.items() if flag
        )
        yield f"before_image= applies to stored rows too: {', and '.join(row_notes)}"
    if new.keep is not None and new.keep < (old.keep or FOREVER):
        yield f"keep= applies to stored rows too: rows older than {duration(new.keep)} are deleted"
    elif old.keep is not None and old.keep != new.keep:
        yield f"changing keep= does not restore rows deleted after {duration(old.keep)}"
    if new.at is not None:
        old_format, new_format = old.format.given(), new.format.given()
        for name in (
            name
            for name in {**old_format, **new_format}
            if old_format.get(name) != new_format.get(name)
        ):
            yield f"{name}= applies to stored rows too: all of {new.at} will be reparsed"


def _hybrid_effects(old: Source, new: Source) -> Iterator[str]:
    """Describes the changes that a comparison of ``table`` does not show."""
    if not new.has_lake_table:
        yield f"the streamed events in {old.table} will no longer be used"
    elif old.is_hybrid and str(old.at) != str(new.at):
        yield f"rows in {old.at} will no longer be used"
    elif old.at is None and old.table == new.table:
        yield (
            f"{new.at} replaces the rows in {old.table} before its boundary, and maintenance "
            "will delete them"
        )


def _describe_deduplication(old: Source, new: Source) -> str:
    old_ids, new_ids = ", ".join(old.id_columns), ", ".join(new.id_columns)
    if not new_ids:
        return f"rows with the same {old_ids} are no longer deduplicated"
    note = f"rows with the same {new_ids} now count only once"
    if not old_ids:
        return note
    return f"{note}, and rows are no longer deduplicated by {old_ids}"


def _describe_window(source: Source) -> str:
    if source.duplicate_window is None:
        return "a repeated id no longer counts again"
    return f"an id now counts again after a gap of more than {duration(source.duplicate_window)}"


def _describe_availability(source: Source) -> str:
    if source.available_at == source.event_time:
        return "their event time"
    return (
        "their arrival time" if source.available_at == APPENDED_AT_COLUMN else source.available_at
    )


def _describe_lateness(old_lateness: int | None, new_lateness: int | None) -> str:
    if new_lateness is not None and (old_lateness is None or new_lateness < old_lateness):
        return f"rows that arrived more than {duration(new_lateness)} late are now excluded"
    limit_clause = (
        "" if new_lateness is None else f", if they were at most {duration(new_lateness)} late"
    )
    return f"rows that were excluded as late are now included{limit_clause}"
