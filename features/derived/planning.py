"""Decides from metadata alone whether a derived table is out of date."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, replace

from tondo.features.definitions.derivations import map_inputs, with_columns
from tondo.features.definitions.external_tables import Query
from tondo.features.definitions.fingerprint import derivation_digest, strip_metadata
from tondo.features.definitions.serial import to_canonical_json, to_data
from tondo.features.definitions.sources import Source
from tondo.features.durations import DAY
from tondo.features.errors import Conflict, NotFound
from tondo.features.lineage.columns import columns_read
from tondo.features.offline.events import open_event_table
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.lake import Lake, source_table_spec
from tondo.features.offline.stored_events import with_input_schema
from tondo.features.offline.tables.added_rows import snapshot_rows
from tondo.features.offline.tables.derived_state import (
    DerivedState,
    ExternalVersion,
    InputState,
    read_state,
    require_derived,
)
from tondo.features.offline.tables.maintenance import EXPIRED

_ROW_OPTIONS = ("event_time", "available_at", "identity_columns", "unique_columns", "keep")


@dataclass(frozen=True, slots=True)
class InputVersion:
    """An input with its schema, its latest snapshot, and the event time that ``keep`` reached."""

    source: Source
    state: InputState
    expired_before: int | None = None


def refresh_reason(lake: Lake, source: Source, now: int) -> str | None:
    """Returns why a derived table may be out of date, or None if it is current."""
    state = read_state(lake, source.table)
    if (reason := definition_reason(source, state)) or state is None:
        return reason
    if names := [each.name for each in source.inputs.values() if isinstance(each.at, Query)]:
        return f"{', '.join(names)} may have changed"  # a database has no snapshots
    try:
        versions = input_versions(lake, source)
    except (Conflict, NotFound) as error:
        return error.what
    return full_run_reason(lake, source, state, versions) or change_reason(state, versions, now)


def input_versions(lake: Lake, source: Source) -> dict[str, InputVersion]:
    """Returns the latest version of each input. Raises NotFound or Conflict if one is unusable."""
    by_source = {input.name: _input_version(lake, input) for input in source.inputs.values()}
    return {name: by_source[input.name] for name, input in source.inputs.items()}


def _external_version(lake: Lake, source: Source) -> InputVersion:
    table = open_external(source.external_part, lake)
    snapshot, rows = table.latest(), 0
    bookmark, columns = table.bookmark(snapshot), dict(table.source.columns)
    external = ExternalVersion(snapshot, bookmark, table.erased.erased_at, columns)
    if source.is_hybrid:
        snapshot = open_event_table(source, lake).latest()
        rows = snapshot_rows(lake, source.table, snapshot) or 0
    return InputVersion(source, InputState(source.table, snapshot, rows, external=external))


def _input_version(lake: Lake, source: Source) -> InputVersion:
    if source.at is not None:
        return _external_version(lake, with_input_schema(lake, source))
    if source.derived is not None:
        require_derived(lake, source)
    try:
        table = lake.describe(source.table)
    except NotFound:
        raise NotFound(
            f"input {source.name!r} has no table yet",
            f"Run: tondo features ingest {source.name} FILE",
        ) from None
    source = with_input_schema(lake, source)
    table.spec.missing_columns(source_table_spec(source))  # raises Conflict if a type differs
    table.spec.checked([source.event_time, source.available_at, *source.id_columns])
    cutoff = table.summary.get(EXPIRED)
    state = InputState(source.table, table.snapshot or 0, table.rows)
    return InputVersion(source, state, int(cutoff) if cutoff else None)


def definition_reason(source: Source, state: DerivedState | None) -> str | None:
    """Returns why the table's rows are not those of this code, or None if they are."""
    if state is None:
        return "it has not been derived yet"
    return "its definition changed" if state.digest != derivation_digest(source) else None


def settings_reason(
    source: Source, state: DerivedState, versions: Mapping[str, InputVersion]
) -> str | None:
    """Returns a reason if the options or columns differ from those of the last run."""
    has_new_schema = source.schema is not None and source.columns != state.columns
    if has_new_schema or (
        state.settings != settings_digest(source, versions)
        and state.read_settings != read_settings_digest(source, versions)
    ):
        return "its options or columns changed"
    return None


def due_reason(state: DerivedState, now: int) -> str | None:
    """Returns a reason if the last run withheld rows that can now be published."""
    return "withheld rows are now available" if state.due is not None and state.due <= now else None


def full_run_reason(
    lake: Lake, source: Source, state: DerivedState | None, versions: Mapping[str, InputVersion]
) -> str | None:
    """Returns why the changes since the last run cannot be located, or None if they can."""
    if (reason := definition_reason(source, state)) or state is None:
        return reason
    if reason := settings_reason(source, state, versions):
        return reason
    if state.horizon is not None and (find_horizon(source, versions) or 0) < state.horizon:
        return "expired input rows were restored"
    for name, version in versions.items():
        previous = state.inputs[name]
        if previous.table != version.state.table:
            return f"{version.source.name} has moved to {version.state.table}"
        if previous.erased_at != version.state.erased_at:
            return f"rows were erased from {version.source.name}"
        if version.source.at is None and previous != version.state:
            rows = snapshot_rows(lake, previous.table, previous.snapshot)
            if rows is None:
                return f"the snapshot of {version.source.name} that it last read has expired"
            if rows != previous.rows:
                return f"rows were erased from {version.source.name}"
    return None


def change_reason(
    state: DerivedState, versions: Mapping[str, InputVersion], now: int
) -> str | None:
    """Describes what has happened since the last run, or returns None if nothing has."""
    names = {
        version.source.name
        for name, version in versions.items()
        if version.state.snapshot != state.inputs[name].snapshot
        or version.state.external != state.inputs[name].external
    }
    if names:
        return f"{', '.join(sorted(names))} changed"
    return due_reason(state, now)


def settings_digest(source: Source, versions: Mapping[str, InputVersion]) -> str:
    """Hashes the options and input schemas whose change requires a full run."""
    rules = getattr(source.expect, "rows", {})
    data = {
        "options": [to_data(getattr(source, option)) for option in _ROW_OPTIONS],
        "lookback": lookback_of(source),
        "rules": {name: strip_metadata(to_data(rule)) for name, rule in rules.items()},
        "keeps_unexpected": bool(source.keeps_unexpected),
        "inputs": {name: dict(version.source.schema or {}) for name, version in versions.items()},
    }
    return hashlib.sha256(to_canonical_json(data)).hexdigest()[:12]


def read_settings_digest(source: Source, versions: Mapping[str, InputVersion]) -> str:
    """Like ``settings_digest``, but ignores the input columns that the code does not read."""
    needed = columns_read(with_typed_inputs(source, versions))
    narrowed = {
        name: replace(each, source=with_columns(each.source, needed[name]))
        for name, each in versions.items()
    }
    return settings_digest(source, narrowed)


def with_typed_inputs(source: Source, versions: Mapping[str, InputVersion]) -> Source:
    """Returns the source with the schemas that its inputs have in these versions."""
    by_name = {each.source.name: each.source for each in versions.values()}
    return map_inputs(source, lambda each: by_name[each.name])


def lookback_of(source: Source) -> int | None:
    """Returns a derived source's lookback in µs."""
    lookback = None if source.derived is None else source.derived.lookback
    return None if lookback is None else int(lookback)


def find_horizon(source: Source, versions: Mapping[str, InputVersion]) -> int | None:
    """Returns the first midnight from which no row depends on expired input rows, if any expired.

    Raises Conflict if the source has no lookback, so that every row may depend on them.
    """
    horizons, lookback = [], lookback_of(source)
    for version in versions.values():
        if version.expired_before is None:
            continue
        if lookback is None:
            raise Conflict(
                f"source {source.name!r} cannot be recomputed, because old rows of "
                f"{version.source.name!r} have expired",
                "Set lookback=, so that the days that depend on them are left as they are.",
            )
        horizons.append(-(-(version.expired_before + lookback) // DAY) * DAY)
    return max(horizons, default=None)
