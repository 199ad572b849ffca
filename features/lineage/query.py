"""Finds the parts of a query, and the input columns, that each result column depends on."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any

import sqlglot
from sqlglot import exp
from sqlglot.errors import SqlglotError
from sqlglot.optimizer.qualify import qualify
from sqlglot.optimizer.scope import Scope, traverse_scope

from tondo.features.lineage.spelling import attach_spellings, drops_a_column, format_sql, spellings

InputColumn = tuple[str, str]
"""The names of an input and of one of its columns, in lower case as everywhere in this module."""
Node = Any

_UNTRACEABLE = (
    exp.Columns,
    exp.Dot,
    exp.Lateral,
    exp.Pivot,
    exp.PositionalColumn,
    exp.TableColumn,
    exp.TableSample,
)
"""Syntax that can read columns without a column reference."""
_MAY_ADD_ROWS = (exp.Anonymous, exp.Explode, exp.Unnest)


@dataclass(slots=True)
class Slice:
    """The parts of a query that determine its rows and the values of some result columns.

    Attributes:
        items: The entries of select lists, by the numbers of their query and of their position.
        references: The column references in them, and in the other clauses of their queries.
    """

    items: dict[tuple[int, int], Node] = field(default_factory=dict)
    queries: dict[int, Node] = field(default_factory=dict)
    references: list[Node] = field(default_factory=list)
    reads: set[InputColumn] = field(default_factory=set)


@lru_cache(256)
def parse_query(sql: str, inputs: tuple[tuple[str, tuple[str, ...]], ...]) -> Query | None:
    """Analyzes a query, given each input's columns. Returns None if it cannot be traced."""
    try:
        return Query(sql, dict(inputs))
    except SqlglotError, LookupError, RecursionError:
        return None


class Query:
    """A query in which every column reference is resolved. Nothing is bound or run."""

    def __init__(self, sql: str, inputs: Mapping[str, Collection[str]]) -> None:
        schema: dict[str, Any] = {
            _quote(table): {_quote(name): "UNKNOWN" for name in names}
            for table, names in inputs.items()
            if names
        }
        tree = sqlglot.parse_one(sql, "duckdb")
        names = {each.name.lower() for each in tree.find_all(exp.Identifier)}
        uses_positions = tree.find(exp.SetOperation) or any(
            each.columns for each in tree.find_all(exp.TableAlias)
        )
        declared = {name.lower() for columns in inputs.values() for name in columns}
        if drops_a_column(tree, sql, names | declared):
            raise LookupError("the parser has lost a column reference")
        rest = attach_spellings(tree, sql)
        self.root: Node = qualify(tree, "duckdb", schema=schema).unnest()
        if any(map(_is_untraceable, self.root.walk())):
            raise LookupError("the query reads columns that it does not name")
        self._scopes = {id(scope.expression): scope for scope in traverse_scope(self.root)}
        queries = list(self.root.find_all(exp.Select, exp.SetOperation, bfs=False))
        self._numbers = {id(query): number for number, query in enumerate(queries)}
        self.columns: list[str] = [item.alias_or_name for item in queries[0].selects]
        whole = Slice()
        for query in queries:
            self._add_query(whole, query, range(len(query.selects)))
        named = {each for each in whole.reads if uses_positions or each[1] in names}
        self.reads = named | self.slice(self.columns).reads
        """The input columns that the query needs: not those that only an inner ``*`` selects."""
        outline = self.root.copy()
        for select in list(outline.find_all(exp.Select)):
            select.set("expressions", [])
        self._outline = format_sql(outline)
        self._outline_spellings = [rest, *spellings(outline)]

    def slice(self, columns: Iterable[str]) -> Slice:
        """Returns what these result columns depend on."""
        part = Slice()
        self._add_query(part, self.root, [self.columns.index(name) for name in columns])
        return part

    def text(self, part: Slice) -> list[Any]:
        """Returns a slice as sqlglot prints it, with every column reference resolved."""
        items = sorted(part.items.items(), key=lambda item: item[0])
        return [self._outline, *((number, format_sql(item)) for (number, _), item in items)]

    def spelling(self, part: Slice) -> list[Any]:
        """Returns what ``text`` may have lost. Slices that are equal in both have equal values."""
        return [self._outline_spellings, *(spellings(part.items[at]) for at in sorted(part.items))]

    def definitions(self, column: Node) -> list[Node | InputColumn]:
        """Returns the expressions or input columns behind a reference or a result column."""
        if isinstance(column, str):
            return _items(self.root, self.columns.index(column))
        origin = self._origin(column)
        if isinstance(origin, exp.Table):
            return [(origin.name, column.name)] if origin.name else [origin]
        if isinstance(origin, exp.Query):
            return _items(origin, _position(origin, column.name))
        return [origin]

    def value_inputs(self, column: Node) -> set[InputColumn]:
        """Returns the input columns in a column's expression, not those that select its rows."""
        inputs = set[InputColumn]()
        for each in self.definitions(column):
            if isinstance(each, tuple):
                inputs.add(each)
            else:
                inputs.update(*map(self.value_inputs, each.find_all(exp.Column)))
        return inputs

    def inputs_whose_absence_counts(self, part: Slice) -> set[str]:
        """Returns the inputs in which a missing row gives a value, as with ``LEFT JOIN``."""
        nodes = list[Node]()
        for query in part.queries.values():
            if isinstance(query, exp.SetOperation) or self._scopes[id(query)].is_subquery:
                nodes.append(query)
            for join in query.args.get("joins") or ():
                is_read = any(
                    each.table == join.alias_or_name and each.find_ancestor(exp.Join) is not join
                    for each in part.references
                )
                if join.side in ("FULL", "RIGHT"):
                    nodes.append(query)
                elif join.kind in ("ANTI", "SEMI") or (
                    join.side and is_read and join.method != "ASOF"
                ):
                    nodes.append(join.this)
        return {name for node in nodes for name in self._tables(node)}

    def as_of_inputs(self) -> set[str]:
        """Returns the inputs in which ``ASOF JOIN`` looks up the latest row."""
        joins = (join for join in self.root.find_all(exp.Join) if join.method == "ASOF")
        return {name for join in joins for name in self._tables(join.this)}

    def _tables(self, node: Node) -> Iterator[str]:
        for table in node.find_all(exp.Table):
            origin = self._scopes[id(table.parent_select)].sources.get(table.alias_or_name)
            yield from (
                self._tables(origin.expression) if isinstance(origin, Scope) else [table.name]
            )

    def _origin(self, column: Node) -> Node:
        """Returns the table, query or table function that a reference reads."""
        query = column.find_ancestor(exp.Select, exp.SetOperation)
        if not column.table:
            # sqlglot leaves the arguments of a table function unresolved.
            if isinstance(column.find_ancestor(exp.From, exp.Join, exp.Query), exp.From | exp.Join):
                raise LookupError(column.name)
            return query  # an alias in ORDER BY
        scope: Scope | None = self._scopes[id(query)]
        while scope is not None:
            if (origin := scope.sources.get(column.table)) is not None and column.table in _aliases(
                scope.expression
            ):
                return origin.expression.unnest() if isinstance(origin, Scope) else origin
            scope = scope.parent
        raise LookupError(column.table)

    def _add_query(self, part: Slice, query: Node, positions: Collection[int]) -> None:
        query = query.unnest()
        number, everything = self._numbers[id(query)], range(len(query.selects))
        is_new, part.queries[number] = number not in part.queries, query
        if isinstance(query, exp.SetOperation):
            only_appends = isinstance(query, exp.Union) and not (
                query.args.get("distinct") or query.args.get("order")
            )
            for branch in (query.this, query.expression):
                self._add_query(part, branch, positions if only_appends else everything)
            return
        if is_new:
            positions = [
                *positions,
                *(i for i in everything if _shapes_rows(query, query.selects[i])),
            ]
            for clause in query.iter_expressions():
                if clause.arg_key != "expressions" and not isinstance(clause, exp.With):
                    self._add_expression(part, clause)
        for position in positions:
            if (number, position) not in part.items:
                part.items[number, position] = query.selects[position]
                self._add_expression(part, query.selects[position])

    def _add_expression(self, part: Slice, expression: Node) -> None:
        for node in expression.walk(prune=lambda each: id(each) in self._numbers):
            if id(node) in self._numbers:
                is_table = self._scopes[id(node)].is_derived_table
                self._add_query(part, node, () if is_table else range(len(node.selects)))
            elif isinstance(node, exp.Table):
                table = self._scopes[id(node.parent_select)].sources.get(node.alias_or_name)
                if isinstance(table, Scope):
                    self._add_query(part, table.expression, ())
            elif isinstance(node, exp.Column):
                part.references.append(node)
                origin = self._origin(node)
                if isinstance(origin, exp.Query):
                    self._add_query(part, origin, [_position(origin, node.name)])
                elif isinstance(origin, exp.Table) and origin.name:
                    part.reads.add((origin.name, node.name))


def _aliases(query: Node) -> list[str]:
    clauses = (each for each in query.iter_expressions() if isinstance(each, exp.From | exp.Join))
    return [clause.alias_or_name for clause in clauses]


def _position(query: Node, name: str) -> int:
    names = [item.alias_or_name for item in query.selects]
    if names.count(name) != 1:
        raise LookupError(name)
    return names.index(name)


def _items(query: Node, position: int) -> list[Node]:
    query = query.unnest()
    if isinstance(query, exp.SetOperation):
        return [*_items(query.this, position), *_items(query.expression, position)]
    return [query.selects[position].unalias()]


def _is_untraceable(node: Node) -> bool:
    if isinstance(node, exp.Star):
        return not isinstance(node.parent, exp.Count)
    if isinstance(node, exp.Join):
        return node.method in ("NATURAL", "POSITIONAL") or bool(node.args.get("using"))
    if isinstance(node, exp.Table):
        return bool(node.name and node.alias_column_names)
    return isinstance(node, _UNTRACEABLE) or any(map(node.args.get, ("recursive", "by_name")))


def _shapes_rows(select: Node, item: Node) -> bool:
    """Whether an entry of the select list can change the rows of the other columns."""
    group, order = select.args.get("group"), select.args.get("order")
    keys = [each.this for each in order.expressions] if order else []
    if select.args.get("distinct") or item.find(*_MAY_ADD_ROWS):
        return True
    if any(isinstance(key, exp.Var | exp.Literal) for key in keys):  # ORDER BY ALL, or 1
        return True
    if group is None:
        return any(not each.find_ancestor(exp.Window) for each in item.find_all(exp.AggFunc))
    if not group.args.get("all"):
        return any(isinstance(key, exp.Literal) for key in group.expressions)
    aggregates = (exp.AggFunc, exp.Filter)
    return any(
        isinstance(node, exp.Column)
        for node in item.walk(prune=lambda each: isinstance(each, aggregates))
    )


def _quote(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'
