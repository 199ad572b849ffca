"""Describes a change's impact: data to recompute, affected readers and models to retrain."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

from tondo.app.catalog.dependents import direct_dependencies
from tondo.app.catalog.kept_views import frozen_reason
from tondo.app.catalog.model_differences import format_definition_changes
from tondo.app.catalog.resources import Resource
from tondo.app.control.warnings.source_changes import retroactive_effects
from tondo.app.control.warnings.topics import topic_warnings
from tondo.app.errors import TondoError
from tondo.app.installation.table_size import TableSize
from tondo.features.definitions.expectations import Expect
from tondo.features.definitions.fingerprint import derivation_digest
from tondo.features.definitions.library import Library
from tondo.features.definitions.previous_columns import PreviousColumns, chain_lifetime
from tondo.features.definitions.sources import Entity, Source
from tondo.features.definitions.views import FeatureView
from tondo.features.durations import duration
from tondo.features.findings import Finding
from tondo.features.lineage.output_changes import service_meaning
from tondo.features.values.frozen import structural_key
from tondo.features.values.windows import resolve_hop

_MODEL_PARTS = frozenset({"definition", "code"})
_PARSING_OPTIONS = ("times", "dates", "decimal", "encoding", "sheet", "units", "read_as")


@dataclass(frozen=True)
class ImpactAnalyzer:
    """Describes the downstream impact of planned changes.

    Attributes:
        resources: All resources as they will be after the changes.
        sizes: The size of each lake table.
        library: The feature definitions in ``resources``, plus earlier view versions.
        hidden: The addresses that the caller cannot see. They are counted but never listed.
        old_library: Returns the feature definitions before the changes.
    """

    resources: Sequence[Resource]
    sizes: Mapping[str, TableSize]
    library: Library
    hidden: Collection[str] = ()
    old_library: Callable[[], Library] = Library
    _changed_services: dict[str, bool] = field(default_factory=dict, init=False)

    def describe_create(self, resource: Resource) -> tuple[str, ...]:
        """Returns the notes and follow-up steps for a new resource."""
        view = resource.definition
        if resource.kind == "ModelFamily" and resource.spec.keys() & _MODEL_PARTS == {"definition"}:
            return (
                "its code is not stored, which needs the permission to upload code: schedules and "
                "rules refuse to train any files that differ from this definition",
            )
        if isinstance(view, Source) and view.derived is not None:
            inputs = ", ".join(source.name for source in view.inputs.values())
            return (f"run tondo features derive {view.name} (from {inputs})",)
        if isinstance(view, Source) and view.has_facts and view.at is not None:
            return ("no event time: its current rows apply to all past timestamps",)
        if isinstance(view, Source) and view.has_facts:
            return (
                "no event time: rows in the first load apply to all past timestamps, and later "
                "rows apply from their arrival time",
            )
        if not isinstance(view, FeatureView):
            return ()
        location = str(view.source.at or view.source.table)
        if view.source.at is None:
            size = self.sizes.get(location)
            size_text = (
                "no rows yet" if size is None else f"{size.rows:,} rows{_size_suffix(size.bytes)}"
            )
            location = f"{location}: {size_text}"
        return (
            f"run tondo features materialize {view.name} ({location})",
            *_window_notes(view),
            *_state_notes(view),
        )

    def describe_update(self, old_resource: Resource, resource: Resource) -> tuple[str, ...]:
        """Returns the follow-up steps and affected resources for a semantic change."""
        hidden_count = sum(
            address in self.hidden for address in self._transitive_dependents(resource)
        )
        hidden_note = (
            f"affects {hidden_count:,} resource{'s' * (hidden_count != 1)} in other projects"
        )
        return (
            *self._visible_effects(old_resource, resource),
            *([hidden_note] if hidden_count else []),
        )

    def _visible_effects(self, old_resource: Resource, resource: Resource) -> tuple[str, ...]:
        definition, effects = resource.definition, list(self.describe_create(resource))
        if isinstance(definition, Source | Entity):
            # Views that change semantically as a result are listed separately in the plan.
            views = (
                f"read by view {name}" for name in self._dependent_names(resource, "FeatureView")
            )
            sources = (
                f"read by derived source {source.name}"
                for source in self.library.sources()
                if definition in source.inputs.values()
                and f"Source/{source.name}" not in self.hidden
            )
            row_effects = self._stored_row_effects(old_resource.definition, definition)
            return (*sources, *views, *row_effects)
        if resource.kind in ("FeatureView", "RequestView"):
            effects += [
                f"served by service {n}" for n in self._dependent_names(resource, "FeatureService")
            ]
        if resource.kind == "ModelFamily":
            effects += _definition_effects(old_resource.spec, resource.spec)
        return (*effects, *self._model_effects(old_resource, resource))

    def _stored_row_effects(self, old: object, new: object) -> Iterator[str]:
        """Describes how a change to a source affects its stored rows."""
        if not isinstance(old, Source) or not isinstance(new, Source):
            return
        if new.derived is not None and (
            old.derived is None
            or (old.table, derivation_digest(old)) != (new.table, derivation_digest(new))
        ):
            yield (
                f"all of {new.table} must be recomputed before its views can be joined or "
                f"materialized: run tondo features derive {new.name}"
            )
            return
        if old.at is not None or self.sizes.get(old.table, TableSize(0)).rows:
            yield from retroactive_effects(old, new)
        if new.at is not None:
            return
        # Rows are parsed and validated at ingestion, so new options do not affect stored rows.
        old_options, new_options = _ingest_options(old), _ingest_options(new)
        changed_options = ", ".join(
            f"{name}=" for name in new_options if old_options[name] != new_options[name]
        )
        size = self.sizes.get(new.table)
        if changed_options and size is not None and (size.rows or "expect=" in changed_options):
            yield (
                f"changing {changed_options} only affects new loads: the rows stored in "
                f"{new.table} ({size.rows:,}) are not reprocessed"
            )
            yield _reload_hint(new)

    def warnings(self, touched: Collection[str]) -> Iterator[Finding]:
        """Yields topic and deprecation warnings that involve a resource in ``touched``."""
        for resource in self.resources:
            if resource.address in touched and resource.kind in ("Source", "FeatureView"):
                yield from topic_warnings(resource.definition)
            reason = resource.spec.get("definition", {}).get("deprecated")
            dependents = sorted(self._visible_dependents(resource.address)) if reason else []
            if dependents and not {resource.address, *dependents}.isdisjoint(touched):
                addresses = ", ".join(dependents)
                yield Finding(
                    "deprecated",
                    f"{resource.address} is deprecated ({reason}) and still read by {addresses}",
                    subject=resource.address,
                )

    def _model_effects(self, old_resource: Resource, resource: Resource) -> Iterator[str]:
        """Yields notes on models to retrain and deployments that still use the old definition."""
        services = self._dependent_names(resource, "FeatureService")
        services += [resource.name] if resource.kind == "FeatureService" else []
        services = [name for name in services if self._changes_values(name)]
        for service in services:
            for model in _names_of_kind(
                self._visible_dependents(f"FeatureService/{service}"), "ModelFamily"
            ):
                yield f"model {model} consumes service {service} and must be retrained"
        deployments = self._dependent_names(resource, "Deployment") if services else []
        if deployments:
            subject = f"deployment {deployments[0]} keeps"
            if len(deployments) > 1:
                subject = f"deployments {', '.join(deployments)} keep"
            yield f"{subject} using the old definition, {self._old_definition_note(old_resource)}"

    def _changes_values(self, service: str) -> bool:
        if service not in self._changed_services:  # each of its changed views asks
            self._changed_services[service] = self._compare_meanings(service)
        return self._changed_services[service]

    def _compare_meanings(self, service: str) -> bool:
        try:
            return bool(
                service_meaning(self.old_library(), service)
                != service_meaning(self.library, service)
            )
        except TondoError:  # it is new
            return True

    def _old_definition_note(self, old_resource: Resource) -> str:
        """Describes what happens to an old definition that is still in use."""
        view = old_resource.definition
        if isinstance(view, FeatureView) and frozen_reason(view, self.library):
            return (
                "which is no longer updated because its source changed: promote a version that "
                "was trained on the new definition"
            )
        if not isinstance(view, FeatureView):  # update status is reported per view
            return "until a version trained on the new definition is served"
        return "which is updated until a version trained on the new one is served"

    @cached_property
    def _dependents_by_address(self) -> Mapping[str, list[str]]:
        """Maps each resource address to the addresses of its direct dependents."""
        dependents: dict[str, list[str]] = {}
        for resource in self.resources:
            for dependency in direct_dependencies(resource):
                dependents.setdefault(dependency, []).append(resource.address)
        return dependents

    def _visible_dependents(self, address: str) -> list[str]:
        return [
            each for each in self._dependents_by_address.get(address, ()) if each not in self.hidden
        ]

    def _dependent_names(self, resource: Resource, kind: str) -> list[str]:
        """Returns the names of visible ``kind`` resources that depend on ``resource``.

        Includes indirect dependents.
        """
        return _names_of_kind(self._transitive_dependents(resource).difference(self.hidden), kind)

    def _transitive_dependents(self, resource: Resource) -> set[str]:
        visited: set[str] = set()
        stack = [resource.address]
        while stack:
            unvisited = set(self._dependents_by_address.get(stack.pop(), ())) - visited
            visited |= unvisited
            stack += unvisited
        return visited


def _definition_effects(old_spec: Mapping[str, Any], spec: Mapping[str, Any]) -> Iterator[str]:
    """Lists the changes to a model's definition, and what they mean for its next version."""
    old, new = old_spec.get("definition"), spec.get("definition")
    if "code" in spec and "code" not in old_spec:
        yield "its code is stored from now on: schedules and rules train what was applied"
    elif "code" in old_spec and "code" not in spec:
        yield "its code is no longer stored: schedules and rules train the files that they find"
    if not old or not new:
        return
    changes = format_definition_changes(old, new)
    yield from changes
    if any(change.startswith("spine.label:") for change in changes):
        yield "the next version cannot be compared with the champion, and will be held"


def _ingest_options(source: Source) -> dict[str, object]:
    """Returns the source options that affect which rows and values are stored at ingestion."""
    options = {name: getattr(source, name) for name in _PARSING_OPTIONS}
    expectations = source.expect
    rules = (
        {structural_key(r) for r in expectations.rows.values()}
        if isinstance(expectations, Expect)
        else set()
    )
    if source.unique_columns:
        rules.add(frozenset(source.unique_columns))
    return options | {"expect": set() if source.keeps_unexpected else rules}


def _reload_hint(source: Source) -> str:
    if source.derived is not None:
        return f"to replace all stored rows, run tondo features derive {source.name} --full"
    command = f"tondo features ingest {source.name} FILES"
    if source.stream is not None:  # streamed rows cannot be reloaded from files
        return f"to replace the rows in a time range, run {command} --replace FROM/UNTIL"
    return f"to replace all stored rows, pass every data file to {command} --replace all"


def _window_notes(view: FeatureView) -> Iterator[str]:
    """Yields a note on how far hopping windows can extend beyond their nominal length."""
    aggregations = view.aggregations.values()
    windows = sorted({a.window for a in aggregations if a.window and a.ending is None})
    overshoots = [f"{duration(w)} by up to {duration(resolve_hop(w, view.hop))}" for w in windows]
    if overshoots:
        yield f"windows can exceed their nominal length: {', '.join(overshoots)} (see hop=)"
    shifted = sorted({a.window for a in aggregations if a.window and a.ending is not None})
    shifts = [f"{duration(w)} by up to {duration(resolve_hop(w, view.hop))}" for w in shifted]
    if shifts:
        yield f"windows with ending= can start and end earlier: {', '.join(shifts)} (see hop=)"


def _state_notes(view: FeatureView) -> Iterator[str]:
    """Names the form to use where a released meaning is easily mistaken for another."""
    source, aggregations = view.source, view.aggregations.values()
    latest = [
        a
        for a in aggregations
        if a.kind == "last"
        and not (a.k or a.event_count or a.window)
        and a.condition is None
        and a.group is None
    ]
    if len(latest) > 1 and not source.has_facts:
        yield "last() skips nulls: for a field that can be cleared, add .over(events(1))"
    if (
        source.stream
        and any(PreviousColumns.from_view(view).groupings)
        and not chain_lifetime(view)
    ):
        yield (
            "previous(by=) keeps one event for each value of by= ever seen: set within= and the "
            "source's lateness= to limit that"
        )


def _names_of_kind(addresses: Iterable[str], kind: str) -> list[str]:
    return sorted(a.removeprefix(f"{kind}/") for a in addresses if a.startswith(f"{kind}/"))


def _size_suffix(byte_count: int) -> str:
    """Formats a byte count as a suffix such as ``, 1.5 MB``, or "" for 0."""
    size, units = float(byte_count), ["bytes", "kB", "MB", "GB", "TB", "PB"]
    while size >= 999.5 and len(units) > 1:
        size, units = size / 1000, units[1:]
    return f", {size:.3g} {units[0]}" if byte_count else ""
