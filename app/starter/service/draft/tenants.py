"""Finds ids that are only unique within a tenant, as when each store numbers its customers."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from tondo.app.starter.service.draft.event_times import find_event_time
from tondo.app.starter.service.draft.guidance import FILE_SCOPE, ColumnName, InitOptions
from tondo.app.starter.service.draft.id_scopes import IdScopes
from tondo.app.starter.service.draft.ids import as_key, looks_like_id
from tondo.app.starter.service.draft.key_names import (
    is_entity_name,
    is_person_name,
    is_primary_key_name,
    key_stem,
)
from tondo.app.starter.service.draft.links import Link, Links
from tondo.app.starter.service.draft.measures import group_codes, is_unique
from tondo.app.starter.service.draft.steps import AddTime
from tondo.app.starter.service.draft.tables import DraftColumn, Table

_MAX_CANDIDATES, _MAX_LISTED_COLUMNS = 8, 3


@dataclass(frozen=True, slots=True)
class _TenantCandidate:
    """A candidate tenant column for a key, with any supporting evidence."""

    key: ColumnName
    tenant: str
    why: str = ""
    is_certain: bool = False

    @property
    def cli_option(self) -> str:
        return f"--within {'.'.join(self.key)}={self.tenant}"


class TenantDetector:
    """Detects each key's tenant, records it in ``links`` and links the tenant columns.

    ``notes`` explains these decisions to the user.
    """

    def __init__(
        self, tables: Sequence[Table], links: Links, target: ColumnName, guidance: InitOptions
    ) -> None:
        self.notes: list[str] = []
        self._resolved_keys: set[ColumnName] = set()
        self._tables = {table.name: table for table in tables}
        self._links, self._target, self._guidance = links, target, guidance
        main = self._tables[target[0]]
        id_columns = [
            n for n, c in main.columns.items() if n in guidance.key or looks_like_id(as_key(c))
        ]
        keys = {
            *links.columns(),
            *guidance.within,
            *guidance.ids,
            *((main.name, n) for n in id_columns),
        }
        for columns in sorted({links.equivalent_keys(key) for key in keys - {target}}):
            if self._resolve_tenant(columns):
                self._resolved_keys.update(columns)
        self._drop_redundant_links()

    def assumption_notes(self, keys: Iterable[ColumnName]) -> Iterator[str]:
        """Yields a note for each key that is assumed, without evidence, to be globally unique."""
        resolved_keys = {
            *self._resolved_keys,
            *((t, name) for (t, _), name in self._links.tenants.items()),
        }
        for key in keys:
            if key in resolved_keys or key[1] not in self._tables[key[0]].columns:
                continue
            columns = self._links.equivalent_keys(key)
            resolved_keys.update(columns)
            if text := next(
                filter(None, map(self._assumption_note, dict.fromkeys([key, *columns]))), ""
            ):
                yield text

    def _assumption_note(self, key: ColumnName) -> str:
        table, name = self._tables[key[0]], key[1]
        if not self._get_column(key).has_key_type or self._get_column(key).is_unique:
            return ""
        tenants = {
            column.name: column for column in self._possible_tenants(key, is_long_lived=False)
        }
        # There may be more stores than any of them has customers.
        tenants |= {
            column.name: column
            for column in map(as_key, table.columns.values())
            if looks_like_id(column) and column.distinct_count <= table.rows / 2
            if column.name != name and not is_person_name(column.name)
            if (table.name, column.name) != self._target
        }
        candidates = [
            column
            for column in tenants.values()
            if (scopes := IdScopes(table, name, group_codes([column.values]))).is_shared
            if not scopes.agrees_across_scopes
        ]
        if not candidates:
            return ""
        names = [each.name for each in candidates if looks_like_id(each) or each.dtype == "str"]
        option = f"--within {table.name}.{name}="
        if len(names) == 1:
            return (
                f"Each {name} is assumed to identify the same entity in every {names[0]}. "
                f"If not, add {option}{names[0]}."
            )
        scope = f", regardless of {' or '.join(names[:_MAX_LISTED_COLUMNS])}" if names else ""
        return (
            f"Each {name} is assumed to identify the same entity in all rows{scope}. If it is only "
            f"unique within another column, add {option}COLUMN."
        )

    def _resolve_tenant(self, columns: Sequence[ColumnName]) -> bool:
        """Determines the tenant of a key's columns. Returns False if there is no evidence."""
        for key in columns:
            if (tenant := self._guidance.within.get(key)) is not None:
                if tenant not in ("", FILE_SCOPE):
                    self._apply_tenant(_TenantCandidate(key, tenant), columns)
                return True
        max_count = max(self._get_column(key).distinct_count for key in columns)
        if any(
            self._get_column(key).is_unique
            and (_is_table_key(key) or self._get_column(key).distinct_count == max_count)
            for key in columns
        ):
            return True
        candidates = [
            candidate for key in columns for candidate in self._find_candidates(key, columns)
        ]
        if not candidates:
            return False
        best_candidate = max(candidates, key=lambda candidate: candidate.is_certain)
        name, tenant = best_candidate.key[1], best_candidate.tenant
        question = f"Does each {tenant} have its own {name} values? {best_candidate.why}."
        if is_confirmed := best_candidate.is_certain or self._guidance.ask_yes_no(question):
            self._apply_tenant(best_candidate, columns)
        elif is_confirmed is None:
            self.notes.append(
                f"Check: rows with the same {name} are merged, regardless of {tenant}. "
                f"{best_candidate.why}. If each {tenant} has its own {name} values, "
                f"add {best_candidate.cli_option}."
            )
        return True

    def _get_column(self, key: ColumnName) -> DraftColumn:
        return as_key(self._tables[key[0]].columns[key[1]])

    def _find_candidates(
        self, key: ColumnName, columns: Sequence[ColumnName]
    ) -> Iterator[_TenantCandidate]:
        table, name = self._tables[key[0]], key[1]
        is_main = table.name == self._target[0]
        is_long_lived = any(is_entity_name(each) for _, each in columns)
        is_entity_table = _is_table_key(key) or (is_person_name(name) and not is_main)
        for column in self._possible_tenants(key, is_long_lived=is_long_lived):
            tenant, is_id = column.name, looks_like_id(column)
            scopes = IdScopes(table, name, group_codes([column.values]))
            if not scopes.is_shared or scopes.agrees_across_scopes:
                continue
            other_tables = [each for each, _ in columns if each != table.name]
            is_common = any(
                self._matching_tenant_column(table.name, tenant, each) for each in other_tables
            )
            if is_main and set(self._guidance.key) == {tenant, name} and not scopes.is_unique:
                yield _TenantCandidate(key, tenant, "Both were passed to --key", is_certain=True)
            elif scopes.is_unique:
                if is_entity_table and (other_tables or is_id):
                    reason = f"In {table.name}, both columns are needed to identify a row"
                    is_standalone = not (other_tables or is_long_lived) and bool(key_stem(name))
                    yield _TenantCandidate(key, tenant, reason, is_common or is_standalone)
            elif attributes := scopes.attributes(over_time=is_long_lived):
                reason = f"In {table.name}, both columns are needed to determine {attributes[0]}"
                has_strong_evidence = is_entity_name(tenant) or len(attributes) > 1
                if (
                    find_event_time(table) in attributes
                ):  # as for any two keys that rarely meet twice
                    has_strong_evidence = scopes.increases_over_time
                yield _TenantCandidate(
                    key,
                    tenant,
                    reason,
                    has_strong_evidence and bool(find_event_time(table) or is_id),
                )
            elif is_common and not is_main and (levels := scopes.stable_numeric_columns()):
                reason = f"In {table.name}, {levels[0]} is consistent only when both columns match"
                # The same item may well have an unrelated stock in each store.
                has_strong_evidence = is_person_name(name) or not is_id
                is_in_all_tables = all(
                    self._matching_tenant_column(table.name, tenant, each) for each in other_tables
                )
                yield _TenantCandidate(
                    key, tenant, reason, has_strong_evidence and is_in_all_tables
                )
            elif (is_id or column.dtype == "str") and scopes.has_per_scope_ranges:
                yield _TenantCandidate(key, tenant, f"The numbering restarts in each {tenant}")

    def _possible_tenants(self, key: ColumnName, *, is_long_lived: bool) -> list[DraftColumn]:
        """Returns candidate tenant columns, with id columns first.

        If the key identifies a long-lived entity, period columns such as year are skipped.
        """
        table, size = self._tables[key[0]], self._get_column(key).distinct_count
        periods = {n for step in table.steps if isinstance(step, AddTime) for _, n in step.parts}
        columns = [
            column
            for column in map(as_key, table.columns.values())
            if column.has_key_type and column.name not in (key[1], self._target[1])
            if (table.name, column.name) not in self._guidance.unlinked
            if not (
                is_person_name(column.name)
                and not _is_table_key(key)
                and column.distinct_count > size / 2
            )
            if column.distinct_count > 1 and column.non_null_count >= 0.9 * table.rows
            if column.distinct_count < size or (_is_table_key(key) and looks_like_id(column))
            if not (is_long_lived and (column.has_years or column.name in periods))
        ]
        columns.sort(key=lambda c: (not looks_like_id(c), c.dtype != "str", c.distinct_count))
        return columns[:_MAX_CANDIDATES]

    def _matching_tenant_column(self, table: str, tenant: str, other_table: str) -> str:
        """Returns the matching tenant column in the table ``other_table``, or ""."""
        linked_columns = [
            name
            for each, name in self._links.equivalent_keys((table, tenant))
            if each == other_table
        ]
        has_same_name = (
            tenant in self._tables[other_table].columns and (other_table, tenant) != self._target
        )
        if has_same_name and self._get_column((other_table, tenant)).has_key_type:
            return tenant
        return linked_columns[0] if len(linked_columns) == 1 else ""

    def _apply_tenant(self, candidate: _TenantCandidate, columns: Sequence[ColumnName]) -> None:
        links, (table, name), tenant = self._links, candidate.key, candidate.tenant
        tenants = {key: self._matching_tenant_column(table, tenant, key[0]) for key in columns}
        links.tenants |= {key: column for key, column in tenants.items() if column}
        note = f"{table}.{name} is only unique within its {tenant}, so they form a composite key."
        undo_hint = f" {candidate.why}. If that is wrong, add --within {table}.{name}=none."
        self.notes.append(note + undo_hint if candidate.why else note)
        for link in [each for each in links.certain if each.source in tenants]:
            endpoints = [(key[0], tenants[key]) for key in (link.source, link.target)]
            if tables_without_tenant := [each for each, column in endpoints if not column]:
                reason = f"{tables_without_tenant[0]} has no {tenant} column to disambiguate {name}"
                links.certain.remove(link)
                links.mismatched[link] = reason
                self.notes.append(f"Check: {reason}, so this link is skipped. Add that column.")
            elif Link(endpoints[0], endpoints[1]) not in links.certain:
                links.certain.append(Link(endpoints[0], endpoints[1]))

    def _drop_redundant_links(self) -> None:
        """Removes tenant-only links between tables that are also connected by other keys."""
        links = self._links
        tenants = {(key[0], tenant) for key, tenant in links.tenants.items()}
        shortcuts = [
            link
            for link in links.certain
            if {link.source, link.target} <= tenants and link not in links.named
            if len(links.between(link.source[0], link.target[0])) == 1
            if not any(is_unique(self._tables[t], [n]) for t, n in (link.source, link.target))
        ]
        other_links = replace(
            links, certain=[link for link in links.certain if link not in shortcuts]
        )
        required_links = [
            k for k in shortcuts if k.target[0] not in other_links.reachable_tables(k.source[0])
        ]
        links.certain = [*other_links.certain, *required_links]


def _is_table_key(key: ColumnName) -> bool:
    return is_primary_key_name(key[1], key[0])
