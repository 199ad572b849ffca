"""Describes how a change to a source affects the rows already in its table."""

from __future__ import annotations

from collections.abc import Iterator

from tondo.features.definitions.sources import APPENDED, Source
from tondo.features.durations import FOREVER, duration


def retroactive_effects(old: Source, new: Source) -> Iterator[str]:
    """Yields a note for each source change that retroactively affects stored rows."""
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
    if old.event_time != new.event_time:
        time = "no event time" if new.has_facts else f"{new.event_time} as their event time"
        yield f"event_time= applies to stored rows too: they now have {time}"
    if _availability_text(old) != _availability_text(new):
        yield (
            "available_at= applies to stored rows too: their availability is now based on "
            f"{_availability_text(new)}"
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
        rows = (f"rows with {flag} = true now {text}" for flag, text in effects.items() if flag)
        yield f"before_image= applies to stored rows too: {', and '.join(rows)}"
    if new.keep is not None and new.keep < (old.keep or FOREVER):
        yield f"keep= applies to stored rows too: rows older than {duration(new.keep)} are deleted"
    elif old.keep is not None and old.keep != new.keep:
        yield f"changing keep= does not restore rows deleted after {duration(old.keep)}"
    if new.at is not None:
        before, after = old.format.given(), new.format.given()
        for name in (name for name in {**before, **after} if before.get(name) != after.get(name)):
            yield f"{name}= applies to stored rows too: all of {new.table} will be reparsed"


def _describe_deduplication(old: Source, new: Source) -> str:
    before, after = ", ".join(old.id_columns), ", ".join(new.id_columns)
    if not after:
        return f"rows with the same {before} are no longer deduplicated"
    note = f"rows with the same {after} now count only once"
    if not before:
        return note
    return f"{note}, and rows are no longer deduplicated by {before}"


def _availability_text(source: Source) -> str:
    if source.available_at == source.event_time:
        return "their event time"
    return "their arrival time" if source.available_at == APPENDED else source.available_at


def _describe_lateness(old: int | None, new: int | None) -> str:
    if new is not None and (old is None or new < old):
        return f"rows that arrived more than {duration(new)} late are now excluded"
    limit = "" if new is None else f", if they were at most {duration(new)} late"
    return f"rows that were excluded as late are now included{limit}"
