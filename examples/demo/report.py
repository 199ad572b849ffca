"""Formats the demo report, which lists each step's result and duration."""

from __future__ import annotations

import io
import os
import platform
import traceback
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

import orjson

from tondo.app.errors import TondoError


class DemoStepResult:
    """Base class for step results, which are dataclasses with JSON-serializable fields."""

    __slots__ = ()

    @property
    def held(self) -> bool:
        """Whether the step succeeded. By default, a step fails only by raising an error."""
        return True

    @property
    def lines(self) -> tuple[str, ...]:
        """The lines to show for this step in the report."""
        raise NotImplementedError


@dataclass(frozen=True, slots=True)
class Step:
    """A completed demo step, with its outcome, report lines, duration and raw data."""

    name: str
    held: bool
    lines: tuple[str, ...]
    seconds: float
    data: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Report:
    """The results of a demo run. ``peak_bytes`` is the combined peak memory of all processes."""

    steps: tuple[Step, ...]
    seconds: float
    peak_bytes: int

    @property
    def held(self) -> bool:
        """Whether every step succeeded."""
        return bool(self.steps) and all(step.held for step in self.steps)

    @property
    def verdict(self) -> str:
        """A one-line summary with any failed steps, the duration and the peak memory."""
        failures = ", ".join(step.name for step in self.steps if not step.held)
        result = f"these steps failed: {failures}" if failures else "every step succeeded"
        memory = format_gigabytes(self.peak_bytes)
        return f"{result}; {self.seconds / 60:.1f} minutes, peak memory {memory}"

    def data(self) -> dict[str, Any]:
        """Returns the report as JSON-serializable data."""
        return {
            "held": self.held,
            "seconds": round(self.seconds, 3),
            "peakMemoryBytes": self.peak_bytes,
            "environment": {"machine": platform.machine(), "cpus": os.cpu_count()},
            "steps": [asdict(step) for step in self.steps],
        }


def failed_step(name: str, error: Exception, seconds: float) -> Step:
    """Builds the report entry for a step that raised an error."""
    if isinstance(error, TondoError):
        message, hint, trace = error.what, error.hint, ""
    else:
        message, hint = f"{type(error).__name__}: {error}", "See the traceback in demo.json."
        trace = "".join(traceback.format_exception(error))
    lines = (message, *([f"Hint: {hint}"] if hint else []))
    return Step(name, False, lines, seconds, {"error": message, "trace": trace})


def format_markdown(report: Report) -> str:
    """Formats the report as Markdown."""
    parts = ["# tondo demo", "", f"{report.verdict[:1].upper()}{report.verdict[1:]}."]
    for number, step in enumerate(report.steps, 1):
        status_suffix = "" if step.held else ", failed"
        parts += ["", f"## {number}. {step.name} ({step.seconds:.1f} s{status_suffix})", ""]
        parts += [f"- {line}" for line in step.lines]
    return "\n".join([*parts, ""])


def format_lines(report: Report) -> list[str]:
    """Formats the report as lines of plain text."""
    lines = []
    for step in report.steps:
        lines += [format_step_line(step), *(f"    {line}" for line in step.lines)]
    return [*lines, report.verdict]


def format_step_line(step: Step) -> str:
    """Formats a step's status, name and duration as one line."""
    return f"{'ok' if step.held else 'NO':<2}  {step.name:<32}{step.seconds:>7.1f} s"


def format_table(report: Report, width: int) -> str:
    """Formats the report as a terminal table that is ``width`` characters wide."""
    from rich import box
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    table = Table("", "step", "seconds", "result", box=box.SIMPLE_HEAD, pad_edge=False)
    table.columns[2].justify = "right"
    for step in report.steps:
        status_icon = "[green]✓[/]" if step.held else "[bold red]✗[/]"
        table.add_row(status_icon, step.name, f"{step.seconds:.1f}", Text("\n".join(step.lines)))
    text = io.StringIO()
    console = Console(file=text, force_terminal=True, width=width)
    console.print(table)
    console.print(report.verdict, style="bold green" if report.held else "bold red")
    return text.getvalue().rstrip()


def write_report(report: Report, folder: Path) -> tuple[Path, Path]:
    """Writes ``demo.json`` and ``demo.md``; returns their paths."""
    folder.mkdir(parents=True, exist_ok=True)
    json_path, markdown_path = folder / "demo.json", folder / "demo.md"
    options = orjson.OPT_INDENT_2 | orjson.OPT_NON_STR_KEYS
    json_path.write_bytes(orjson.dumps(report.data(), option=options))
    markdown_path.write_text(format_markdown(report))
    return json_path, markdown_path


def format_gigabytes(count: int) -> str:
    """Formats a byte count as GB with one decimal place."""
    return f"{count / 1e9:.1f} GB"
