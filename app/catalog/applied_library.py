"""The library of applied definitions, which parses only those that are asked for."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import cached_property
from typing import Any

import orjson

from tondo.app.catalog.definitions import extract_definitions, extract_views
from tondo.app.catalog.resources import DEFINITIONS, Resource
from tondo.app.catalog.store import Catalog
from tondo.features.definitions.library import Library, dependencies, with_schema
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import Definition, FeatureView, kind_of
from tondo.features.values.dtypes import DType

Schemas = Mapping[str, Mapping[str, DType]]
SchemaReader = Callable[[list[Source]], Schemas]
"""Returns the columns of those sources without a schema that have a table."""
_Definitions = dict[tuple[type, str], Definition]


class _Applied:
    """The definitions of one revision. They were checked against each other when applied."""

    def __init__(self, catalog: Catalog) -> None:
        resources = catalog.resources(*DEFINITIONS)
        self.resources = {(DEFINITIONS[each.kind], each.name): each for each in resources}
        self.replaced: Iterable[Resource] = catalog.replaced("FeatureView")
        self._typed: tuple[Schemas, _Definitions] = {}, {}
        self._mentions: dict[str, list[Resource]] = {}

    @cached_property
    def definitions(self) -> _Definitions:
        definitions: _Definitions = {}

        def add(definition: Definition) -> None:
            if (key := (kind_of(definition), definition.name)) not in definitions:
                for dependency in dependencies(definition):
                    add(dependency)
                definitions[key] = definition

        for definition in extract_definitions(self.resources.values()):
            add(definition)
        return definitions

    @cached_property
    def sources(self) -> list[Source] | None:
        """The sources, without parsing all views. None if one exists only inside of those."""
        resources = (each for (kind, _), each in self.resources.items() if kind is Source)
        nested = (
            each for source in extract_definitions(resources) for each in _with_nested(source)
        )
        sources = {each.name: each for each in nested if isinstance(each, Source)}
        stored = (each.spec["definition"] for each in self.resources.values())
        is_complete = all(name in sources for data in stored for name in _source_names(data))
        return [*sources.values()] if is_complete else None

    @cached_property
    def _texts(self) -> list[tuple[Resource, bytes]]:
        resources = (*self.resources.values(), *self.replaced)
        return [(each, orjson.dumps(each.spec["definition"])) for each in resources]

    def mentioning(self, name: str) -> list[Resource]:
        """Returns the definitions and earlier views whose JSON has a name, without parsing any."""
        if (matches := self._mentions.get(name)) is None:
            word = orjson.dumps(name)[1:-1]
            pattern = re.compile(rb"%s(?!\w)" % re.escape(word))
            matches = [each for each, text in self._texts if word in text and pattern.search(text)]
            if matches:  # so that unknown names cannot fill the memory
                self._mentions[name] = matches
        return matches

    def with_schemas(self, schemas: Schemas) -> _Definitions:
        if not schemas:
            return self.definitions
        known_schemas, typed = self._typed
        if repr(schemas) != repr(known_schemas):  # the order of columns counts
            typed = {key: with_schema(each, schemas) for key, each in self.definitions.items()}
            self._typed = schemas, typed
        return typed


class AppliedLibrary(Library):
    """A catalog's definitions at one moment. A lookup by name costs the same in any catalog."""

    def __init__(self, catalog: Catalog, read_schemas: SchemaReader) -> None:
        self._applied = catalog.reuse([*DEFINITIONS], _Applied)
        self._read_schemas = read_schemas
        self._schemas: dict[str, Mapping[str, DType] | None] = {}
        self._looked_up: _Definitions = {}

    @cached_property
    def _definitions(self) -> _Definitions:  # type: ignore[override]
        schemas = self._schemas_of(self._applied.definitions.values())
        return self._applied.with_schemas(schemas) | self._looked_up

    @cached_property
    def _previous_views(self) -> list[FeatureView]:  # type: ignore[override]
        return extract_views(self._applied.replaced)

    def sources(self) -> list[Source]:
        """All sources."""
        if (sources := self._applied.sources) is None:
            return super().sources()
        schemas = self._schemas_of(sources)
        return [with_schema(each, schemas) for each in sources] if schemas else [*sources]

    def mentioning(self, name: str) -> list[Definition]:
        """Returns at least the definitions that contain, or refer to, one with this name."""
        keys = ((DEFINITIONS[each.kind], each.name) for each in self._applied.mentioning(name))
        parts = (nested for each in self._with_resources(keys) for nested in _with_nested(each))
        distinct = {(kind_of(each), each.name): each for each in parts}
        return sorted(distinct.values(), key=lambda each: each.name)

    def views_mentioning(self, name: str) -> set[str]:
        """Returns at least the views that have this name or, in any version, read what has it."""
        return {each.name for each in self._applied.mentioning(name) if each.kind == "FeatureView"}

    def narrowed(self, name: str, views: Collection[str]) -> Library:
        """Returns all sources, what mentions a name, and all versions of these views."""
        library = Library()
        library.add(*self.sources(), *self.mentioning(name))
        library.add(*self._with_resources((FeatureView, n) for n in sorted(views)))
        library.remember(*extract_views(r for r in self._applied.replaced if r.name in views))
        return library

    def _with_resources(self, keys: Iterable[tuple[type, str]]) -> list[Definition]:
        parsed = (self._find(n, kind) for kind, n in keys if (kind, n) in self._applied.resources)
        return [each for each in parsed if each is not None]

    def _find(self, name: str, *kinds: type) -> Definition | None:
        for key in () if "_definitions" in vars(self) else ((kind, name) for kind in kinds):
            if key in self._looked_up:
                return self._looked_up[key]
            if (resource := self._applied.resources.get(key)) and (parsed := resource.definition):
                schemas = self._schemas_of(_with_nested(parsed))
                return self._looked_up.setdefault(
                    key, with_schema(parsed, schemas) if schemas else parsed
                )
        return super()._find(name, *kinds)  # it may exist only inside another definition

    def _schemas_of(self, definitions: Iterable[Definition]) -> Schemas:
        """Reads each table's columns once, so that all definitions agree on them."""
        untyped = {d.name: d for d in definitions if isinstance(d, Source) and d.schema is None}
        if unread := [source for name, source in untyped.items() if name not in self._schemas]:
            schemas = self._read_schemas(unread)
            self._schemas |= {source.name: schemas.get(source.name) for source in unread}
        return {name: schema for name in untyped if (schema := self._schemas[name]) is not None}

    def __reduce__(self) -> tuple[Any, ...]:
        state = {"_definitions": self._definitions, "_previous_views": self._previous_views}
        return Library, (), state


def _with_nested(definition: Definition) -> Iterator[Definition]:
    yield definition
    for dependency in dependencies(definition):
        yield from _with_nested(dependency)


def _source_names(data: Any) -> Iterator[str]:
    """Yields the sources of a serialized view, or of those that a role or a service contains."""
    if isinstance(data, dict):
        if "source" in data:
            yield data["source"]["name"]
        for member in (data.get("view"), *data.get("views", ())):
            yield from _source_names(member)
