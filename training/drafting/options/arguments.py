"""The options of ``tondo init``, as typed and as resolved to tables and columns."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from tondo.features.reading.format import Format
from tondo.training.drafting.options.event_labels import EventOptions
from tondo.training.drafting.tables import ColumnName

PromptCallback = Callable[[str, Sequence[str]], str]
"""A callback that prompts the user to pick a choice. Returns "" without a terminal."""
FILE_SCOPE = "<file>"
"""The scope for ids that are unique only within a file."""


def skip_prompt(question: str, choices: Sequence[str]) -> str:
    """A prompt callback for non-interactive use that always returns an empty string."""
    return ""


Texts = str | Sequence[str]


@dataclass(frozen=True, slots=True)
class InitArguments:
    """The options as the user typed them.

    Attributes:
        ahead: The forecast horizon (µs).
        shortest: The first horizon (µs), if ``ahead`` is the last of a range.
        time: The event time column or its parts (``year,month``), ``none`` or ``TABLE=none``.
        key: The entity key columns.
        link: Join conditions, such as ``orders.buyer=people.id``.
        keep: Columns or tables that look like leaks but are known at prediction time.
        drop: Columns that are not to be read.
        within: The scope of an id, such as ``customer_id=store`` or ``order_id=file``.
        ids: Numeric columns to treat as identifiers.
        duplicates: ``TABLE=drop`` or ``TABLE=keep``.
        answer: The output type for an integer label, ``classes`` or ``value``.
        blank_is_no: Whether a blank label means the negative class.
        label_delay: How long it takes to know a label, such as ``7d``, or ``none``.
        horizon: The window (µs) of a label that is computed from events. ``predict`` is then
            ``event``, ``churn``, ``count`` or ``sum:COLUMN``.
        every: The time between an entity's rows, such as ``7d``, or ``event``.
        where: Conditions on the events that count for the label, such as ``type=purchase``.
    """

    predict: str
    format: Format
    ahead: int = 0
    shortest: int = 0
    time: Texts = ()
    key: Texts = ()
    link: Texts = ()
    keep: Texts = ()
    drop: Texts = ()
    within: Texts = ()
    ids: Texts = ()
    duplicates: Texts = ()
    answer: str = ""
    blank_is_no: bool = False
    label_delay: str = ""
    horizon: int = 0
    every: str = ""
    where: Texts = ()
    ask: PromptCallback = skip_prompt


@dataclass(frozen=True, slots=True, kw_only=True)
class InitOptions:
    """The options, with normalized table and column names.

    Attributes:
        main: The table with the label column, or with the events.
        label: The label column, or "" if the label is computed from ``events``.
        unlinked: The columns that must not be joined.
        keep: The columns passed to ``--keep``. An empty column name means the table's rows.
        within: Each id's scope: a column name, ``FILE_SCOPE``, or "" for a global id.
        drops_duplicates: Whether to deduplicate each table.
        label_delay: How long (µs) it takes to know a label, or None to infer that.
        uses_earlier_labels: Whether earlier labels may be features.
    """

    main: str
    label: str
    events: EventOptions | None
    ahead: int
    shortest: int
    time: Sequence[str]
    key: tuple[str, ...]
    links: Sequence[tuple[ColumnName, ColumnName]]
    unlinked: frozenset[ColumnName]
    keep: frozenset[ColumnName]
    within: Mapping[ColumnName, str]
    ids: frozenset[ColumnName]
    drops_duplicates: Mapping[str, bool]
    answer: str
    blank_is_no: bool
    label_delay: int | None
    uses_earlier_labels: bool
    ask: PromptCallback

    @property
    def target(self) -> ColumnName:
        """The main table and the label column."""
        return self.main, self.label

    def ask_yes_no(self, question: str) -> bool | None:
        """Asks a yes/no question. Returns None without a terminal or a valid reply."""
        answer = self.ask(question, ("yes", "no")).casefold()
        return {"yes": True, "y": True, "no": False, "n": False}.get(answer)


def as_list(option: Texts) -> list[str]:
    """Returns the values of an option that can be repeated."""
    return [text for text in ([option] if isinstance(option, str) else option) if text]


def split_names(option: Texts) -> list[str]:
    """Splits comma-separated option values into a flat list of names."""
    return [name.strip() for text in as_list(option) for name in text.split(",") if name.strip()]
