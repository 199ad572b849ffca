"""Resolves the options to tables and columns, and refuses those that cannot work."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from tondo.features.durations import parse_duration
from tondo.features.errors import BadInput
from tondo.features.reading.names import normalize_name
from tondo.training.drafting.events.roles import find_event_table
from tondo.training.drafting.options.arguments import (
    FILE_SCOPE,
    InitArguments,
    InitOptions,
    as_list,
    split_names,
)
from tondo.training.drafting.options.column_names import find_column, find_table, has_column
from tondo.training.drafting.resolve.label import find_label_column, resolve_event_options
from tondo.training.drafting.tables import ColumnName, Table


def resolve_options(tables: Sequence[Table], arguments: InitArguments) -> InitOptions:
    """Returns the resolved options. Raises BadInput for an invalid one."""
    predict, ahead = arguments.predict, arguments.ahead
    key_names = [normalize_name(name) for name in split_names(arguments.key)]
    events = resolve_event_options(
        tables, predict, key_names, arguments.horizon, arguments.every, as_list(arguments.where)
    )
    if events:
        _reject_column_options(arguments)
        target = find_event_table(tables, events, key_names).name, ""
    else:
        target = find_label_column(tables, predict, key_names, arguments.ask, ahead=ahead)
    _check_dropped(tables, split_names(arguments.drop))
    main = next(table for table in tables if table.name == target[0])
    links, unlinked = _parse_links(as_list(arguments.link), tables, target)
    table_names = {table.name for table in tables if table is not main} - set(main.columns)
    keep = frozenset(
        (name, "") if name in table_names else _option_column(tables, target, name, "--keep")
        for name in split_names(arguments.keep)
    )
    ids = frozenset(_option_column(tables, target, n, "--id") for n in split_names(arguments.ids))
    if conflicts := ids & keep:
        raise BadInput(
            f"--id and --keep cannot both be used for {'.'.join(min(conflicts))}",
            "Remove one of the two options.",
        )
    delay = arguments.label_delay.strip().casefold()
    if delay and ahead:
        raise BadInput(
            "--label-delay does not apply to a forecast", "Remove it, and add the delay to --ahead."
        )
    return InitOptions(
        main=main.name,
        label=target[1],
        events=events,
        ahead=ahead,
        shortest=arguments.shortest,
        time=as_list(arguments.time),
        key=tuple(
            dict.fromkeys(_key_column(tables, target, n) for n in split_names(arguments.key))
        ),
        links=links,
        unlinked=unlinked,
        keep=keep,
        within=dict(
            _parse_within_option(text, tables, target) for text in as_list(arguments.within)
        ),
        ids=ids,
        drops_duplicates=dict(
            _parse_duplicates_option(text, tables) for text in as_list(arguments.duplicates)
        ),
        answer=arguments.answer,
        blank_is_no=arguments.blank_is_no,
        label_delay=None if delay in ("", "none") else 0 if delay == "0" else parse_duration(delay),
        uses_earlier_labels=delay != "none",
        ask=arguments.ask,
    )


def _reject_column_options(arguments: InitArguments) -> None:
    for name in ("ahead", "answer", "blank_is_no", "label_delay"):
        if getattr(arguments, name):
            option = f"--{name.replace('_', '-')}"
            raise BadInput(
                f"{option} applies to a label column, but --next computes the label from events",
                f"Remove {option}.",
            )


def _check_dropped(tables: Sequence[Table], names: Sequence[str]) -> None:
    """Raises BadInput for a name in ``--drop`` that has removed no column."""
    dropped = [replace(table, columns={}) for table in tables]
    for name in (name for name in names if not has_column(dropped, name)):
        find_column(tables, name, "--drop")
        raise BadInput(f"--drop cannot remove the target column {name}", "Remove it from --drop.")


def _key_column(tables: Sequence[Table], target: ColumnName, query: str) -> str:
    table, name = _option_column(tables, target, query, "--key")
    if table != target[0]:
        raise BadInput(
            f"--key requires a column from {target[0]}, but {name} is in {table}",
            f"Add that column to the file for {target[0]}.",
        )
    return name


def _parse_links(
    texts: Sequence[str], tables: Sequence[Table], target: ColumnName
) -> tuple[list[tuple[ColumnName, ColumnName]], frozenset[ColumnName]]:
    """Returns the pairs of columns to join, and the columns that must not be joined."""
    links, unlinked = [], set()
    for text in texts:
        left, _, right = (part.strip() for part in text.partition("="))
        if not (left and right):
            raise BadInput(
                f"--link {text} must specify two columns",
                "Use --link TABLE.COLUMN=TABLE.COLUMN, or TABLE.COLUMN=none for no link.",
            )
        source = _option_column(tables, target, left, "--link")
        others = [table for table in tables if table.name != source[0]]
        if right.casefold() == "none":
            unlinked.add(source)
        elif not others or right.casefold().startswith(f"{source[0]}."):
            raise BadInput(
                f"--link {text} must join two different tables",
                "Add the other table with --data, and pass --link TABLE.COLUMN=TABLE.COLUMN.",
            )
        else:
            links.append((source, _option_column(others, target, right, "--link")))
    if conflicts := unlinked & {end for ends in links for end in ends}:
        raise BadInput(
            f"--link both sets and removes a link for {'.'.join(min(conflicts))}",
            "Remove one of the two options.",
        )
    return links, frozenset(unlinked)


def _option_column(
    tables: Sequence[Table], target: ColumnName, query: str, option: str
) -> ColumnName:
    """Resolves an option's value to a column. Raises BadInput if it is unsuitable."""
    main = [table for table in tables if table.name == target[0]]
    table, column = find_column(main if has_column(main, query) else tables, query, option)
    if (table.name, column.name) == target:
        raise BadInput(
            f"{option} cannot use the target column {column.name}",
            "Its earlier values are features anyway: see --label-delay."
            if option == "--keep"
            else f"Pass a different column to {option}.",
        )
    if option == "--link" and column.dtype == "time":
        raise BadInput(
            f"{table.name}.{column.name} cannot be a key, because it is a timestamp column",
            "Remove this option: a table with one row for each day or hour is linked anyway.",
        )
    if option != "--keep" and not column.as_key.has_key_type:
        raise BadInput(
            f"{table.name}.{column.name} cannot be a key, because its type is {column.dtype}",
            f"Pass an integer or string column to {option}.",
        )
    return table.name, column.name


def _parse_within_option(
    text: str, tables: Sequence[Table], target: ColumnName
) -> tuple[ColumnName, str]:
    left, _, right = (part.strip() for part in text.partition("="))
    hint = "Use --within ID=COLUMN, --within ID=file or --within ID=none."
    if not (left and right):
        raise BadInput(f"--within {text} must specify an id and its scope", hint)
    key = _option_column(tables, target, left, "--within")
    table = next(table for table in tables if table.name == key[0])
    if right.casefold() == "none":
        return key, ""
    if right.casefold() == "file" and "file" not in table.columns:
        if len(table.files) < 2:
            raise BadInput(f"table {table.name} has only one file", f"Remove --within {text}.")
        return key, FILE_SCOPE
    if find_column([table], right, "--within")[1].name == key[1]:
        raise BadInput(f"--within {text} must use two different columns", hint)
    return key, _option_column([table], target, right, "--within")[1]


def _parse_duplicates_option(text: str, tables: Sequence[Table]) -> tuple[str, bool]:
    name, _, action = (part.strip() for part in text.rpartition("="))
    if not name or action not in ("drop", "keep"):
        example = tables[0].name
        raise BadInput(
            f"--duplicates {text} must specify a table and either drop or keep",
            f"For example, pass --duplicates {example}=drop or --duplicates {example}=keep.",
        )
    return find_table(tables, name).name, action == "drop"
