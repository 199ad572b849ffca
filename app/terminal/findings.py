"""Prints the findings that matter most, and keeps the others for ``tondo findings``."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import get_args

from tondo.app.terminal.finding_history import FindingHistory
from tondo.app.terminal.output import Output, OutputOption, print_note, show_result
from tondo.features.findings.finding import Finding, Severity
from tondo.features.findings.reporting import collected_findings, raise_errors

MAX_SHOWN = 6
_PREFIXES = {"error": "error:", "warning": "!", "note": "note:", "acknowledged": "acknowledged:"}


@dataclass(slots=True)
class _Command:
    history: FindingHistory | None = None
    handled: dict[Finding, None] = field(default_factory=dict)


_command: ContextVar[_Command] = ContextVar("tondo_command_findings")


@contextmanager
def printing_findings(history: FindingHistory | None) -> Iterator[None]:
    """Collects a command's findings and prints them at its end. Raises FindingError.

    A command that the platform runs has no history: it prints all findings, and none fails it.
    """
    command = _Command(history)
    tokens = _command.set(command), collected_findings.set([])
    try:
        try:
            yield
        finally:
            print_findings()
        raise_errors(command.handled if history else ())
    finally:
        _command.reset(tokens[0])
        collected_findings.reset(tokens[1])


def print_findings() -> None:
    """Prints the findings that the command has not shown yet, to stderr."""
    for line in format_findings(collected_findings.get() or ()):
        print_note(line)


def format_findings(findings: Iterable[Finding]) -> list[str]:
    """Returns the lines to print for findings. Within one command, each gets a line only once."""
    command = _command.get(_Command())
    new = [each for each in dict.fromkeys(findings) if each not in command.handled]
    command.handled.update(dict.fromkeys(new))
    visible = [each for each in _sort(new) if each.severity != "acknowledged"]
    if not (new and (history := command.history)):
        return [*map(_format, visible)]
    due = [each for each in visible if not history.is_repeat(each)]
    shown = _most_important(due)
    kept = history.save(command.handled, shown)
    if lost := [each for each in due if each not in kept and each not in shown]:
        shown += lost  # there would be no other way to see them
        history.save(command.handled, shown)
    lines = [_format(each) for each in visible if each in shown]
    if hidden := Counter(each.code for each in visible if each not in shown):
        counts = ", ".join(f"{count} {code}" for code, count in hidden.items())
        lines.append(f"Not shown: {counts}. Run: tondo findings")
    return lines


def findings(output: OutputOption = Output.table) -> None:
    """List the warnings and notes of the last command that had any.

    Only commands that ran in this folder count.
    """
    last = _sort(history.last() if (history := _command.get().history) else ())
    text = (
        "\n".join(_format(each, with_subject=True) for each in last)
        or "no findings in the last hour"
    )
    show_result([each.data() for each in last], output, lambda: text)


def _sort(findings: Iterable[Finding]) -> list[Finding]:
    return sorted(findings, key=lambda each: (get_args(Severity).index(each.severity), each.code))


def _most_important(findings: Sequence[Finding]) -> list[Finding]:
    """Takes one warning of each code before a second of any, and leaves out no error."""
    counts, ranks = Counter[str](), {}
    for each in findings:
        counts[each.code] += 1
        ranks[each] = get_args(Severity).index(each.severity), counts[each.code]
    error_count = sum(each.severity == "error" for each in findings)
    return sorted(findings, key=ranks.__getitem__)[: max(MAX_SHOWN, error_count)]


def _format(finding: Finding, *, with_subject: bool = False) -> str:
    subject = f":{finding.subject}" if with_subject and finding.subject else ""
    # The code comes first, because a hint often ends with a command to copy.
    return f"{_PREFIXES[finding.severity]} [{finding.code}{subject}] {finding}"
