"""Parses the --key, --link and --keep options, and prompts the user about ambiguous data."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from tondo.app.errors import BadInput
from tondo.app.starter.service.draft.column_names import find_column
from tondo.app.starter.service.draft.ids import has_whole_numbers
from tondo.app.starter.service.draft.tables import DraftColumn, Table

PromptCallback = Callable[[str, Sequence[str]], str]
"""A callback that prompts the user to pick a choice. Returns "" without a terminal."""
ColumnName = tuple[str, str]
"""A table name and a column name."""
FILE_SCOPE = "<file>"
"""The scope for ids that are unique only within a file."""
LINK_BY_REGION_HINT = (
    "To join a table by date, add a key column such as region to both files (a constant value is "
    "fine), and "
)


def skip_prompt(question: str, choices: Sequence[str]) -> str:
    """A prompt callback for non-interactive use that always returns an empty string."""
    return ""


@dataclass(frozen=True, slots=True)
class InitOptions:
    """The user's ``tondo init`` options, resolved to normalized table and column names.

    Attributes:
        key: The main table's entity key columns (``--key``).
        unlinked: The columns that must not be joined.
        keep: The columns passed to ``--keep``. An empty column name means the table's rows.
        answer: The value of ``--answer``.
        within: Each id's scope: a column name, ``FILE_SCOPE``, or "" for a global id.
        ids: The columns passed to ``--id``.
        drops_duplicates: Whether to deduplicate each table (``--duplicates``).
    """

    key: tuple[str, ...] = ()
    links: tuple[tuple[ColumnName, ColumnName], ...] = ()
    unlinked: frozenset[ColumnName] = frozenset()
    keep: frozenset[ColumnName] = frozenset()
    ask: PromptCallback = skip_prompt
    answer: str = ""
    within: Mapping[ColumnName, str] = field(default_factory=dict)
    ids: frozenset[ColumnName] = frozenset()
    drops_duplicates: Mapping[str, bool] = field(default_factory=dict)

    def ask_yes_no(self, question: str) -> bool | None:
        """Asks a yes/no question. Returns None if there is no valid reply."""
        answer = self.ask(question, ("yes", "no")).casefold()
        return {"yes": True, "y": True, "no": False, "n": False}.get(answer)

    def confirm(self, question: str) -> bool:
        """Asks the user for confirmation. Returns False if there is no terminal."""
        return bool(self.ask_yes_no(question))


def resolve_init_options(
    tables: Sequence[Table],
    label_column: ColumnName,
    *,
    key: Sequence[str],
    link: Sequence[str],
    keep: Sequence[str],
    ask: PromptCallback,
) -> InitOptions:
    """Resolves command-line options to columns. Raises BadInput for invalid options."""
    main_table = next(table for table in tables if table.name == label_column[0])

    def resolve_column(query: str, option: str, search_tables: Sequence[Table]) -> ColumnName:
        return find_option_column(search_tables, label_column, query, option)

    def key_column(query: str) -> str:
        table, name = resolve_column(query, "--key", tables)
        if table != main_table.name:
            raise BadInput(
                f"--key requires a column from {main_table.name}, but {name} is in {table}",
                f"Add that column to the file for {main_table.name}.",
            )
        return name

    links: list[tuple[ColumnName, ColumnName]] = []
    unlinked_columns: set[ColumnName] = set()
    for text in link:
        left, separator, right = (part.strip() for part in text.partition("="))
        if not (left and separator and right):
            raise BadInput(
                f"--link {text} must specify two columns",
                "Use --link TABLE.COLUMN=TABLE.COLUMN, or TABLE.COLUMN=none for no link.",
            )
        source = resolve_column(left, "--link", tables)
        if right.casefold() == "none":
            unlinked_columns.add(source)
            continue
        other_tables = [table for table in tables if table.name != source[0]]
        if not other_tables or right.casefold().startswith(f"{source[0]}."):
            raise BadInput(
                f"--link {text} must join two different tables",
                "Add the other table with --data, and pass --link TABLE.COLUMN=TABLE.COLUMN.",
            )
        links.append((source, resolve_column(right, "--link", other_tables)))
    if conflicts := unlinked_columns & {end for ends in links for end in ends}:
        raise BadInput(
            f"--link both sets and removes a link for {'.'.join(min(conflicts))}",
            "Remove one of the two options.",
        )
    table_names = {table.name for table in tables if table is not main_table} - set(
        main_table.columns
    )
    return InitOptions(
        key=tuple(dict.fromkeys(key_column(name) for name in split_names(key))),
        links=tuple(links),
        unlinked=frozenset(unlinked_columns),
        keep=frozenset(
            (name, "") if name in table_names else resolve_column(name, "--keep", tables)
            for name in split_names(keep)
        ),
        ask=ask,
    )


def find_option_column(
    tables: Sequence[Table], label_column: ColumnName, query: str, option: str
) -> ColumnName:
    """Resolves an option's value to a column. Raises BadInput if it is unsuitable."""
    table, column = _find_column(tables, label_column[0], query, option)
    if (table.name, column.name) == label_column:
        raise BadInput(
            f"{option} cannot use the target column {column.name}",
            f"Pass a different column to {option}.",
        )
    if option == "--link" and column.dtype == "time":
        raise BadInput(
            f"{table.name}.{column.name} cannot be a key, because it is a timestamp column",
            f"{LINK_BY_REGION_HINT}pass that column to --link.",
        )
    if option != "--keep" and not (column.has_key_type or has_whole_numbers(column)):
        raise BadInput(
            f"{table.name}.{column.name} cannot be a key, because its type is {column.dtype}",
            f"Pass an integer or string column to {option}.",
        )
    return table.name, column.name


def split_names(options: Sequence[str]) -> list[str]:
    """Splits comma-separated option values into a flat list of names."""
    return [name.strip() for text in options for name in text.split(",") if name.strip()]


def _find_column(
    tables: Sequence[Table], main_name: str, query: str, option: str
) -> tuple[Table, DraftColumn]:
    """Finds a column, preferring the main table if several tables have it."""
    if main_tables := [table for table in tables if table.name == main_name]:
        try:
            return find_column(main_tables, query, option)
        except BadInput:
            pass
    return find_column(tables, query, option)
