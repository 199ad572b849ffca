"""The command line of the ``init`` benchmark."""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Annotated

import typer

from tondo.examples.bench.init.problems import PROBLEMS
from tondo.examples.bench.init.results import HEADER, format_row, summarize
from tondo.examples.bench.init.runner import Runner
from tondo.examples.bench.init.tasks import Problem

_TONDO = Path(sys.executable).with_name("tondo")
_CACHE = Path.home() / ".cache" / "tondo" / "bench-init"


def select_problems(names: Sequence[str], set_aside: bool) -> list[Problem]:
    """Returns the problems of one group that have one of the names or kinds, by default all."""
    group = [problem for problem in PROBLEMS if problem.set_aside == set_aside]
    choices = {word for problem in group for word in (problem.name, problem.kind)}
    if unknown := set(names) - choices:
        raise typer.BadParameter(f"{min(unknown)!r} is not one of {', '.join(sorted(choices))}")
    return [problem for problem in group if not names or {problem.name, problem.kind} & {*names}]


def main(
    out: Annotated[Path, typer.Option(help="The folder for results, outputs and projects.")],
    names: Annotated[
        list[str] | None,
        typer.Argument(help="Problems, or the kinds table, related, events and forecast."),
    ] = None,
    tondo: Annotated[
        Path, typer.Option(exists=True, help="The tondo executable of the installation to measure.")
    ] = _TONDO,
    train: Annotated[
        bool, typer.Option(help="Train each project. Otherwise, leaks and errors are not measured.")
    ] = True,
    set_aside: Annotated[
        bool, typer.Option("--set-aside", help="Use the problems kept for a final test instead.")
    ] = False,
    reference: Annotated[
        Path | None, typer.Option(exists=True, help="Compare CPU time with another run's --out.")
    ] = None,
    cache: Annotated[
        Path, typer.Option(help="The folder for wheels, CSV files and baseline results.")
    ] = _CACHE,
) -> None:
    """Measure tondo init on public data, beside LightGBM and a naive rule."""
    problems = select_problems(names or (), set_aside)
    runner = Runner(tondo=tondo.resolve(), cache=cache.resolve(), out=out.resolve(), train=train)
    reference_cpu_s = _read_cpu_seconds(reference) if reference else {}
    results = []
    typer.echo(HEADER)
    for problem in problems:
        results.append(result := runner.run(problem))
        (out / problem.name / "result.json").write_text(json.dumps(asdict(result), indent=1))
        typer.echo(format_row(result))
    typer.echo()
    for name, value in summarize(results, reference_cpu_s).items():
        typer.echo(f"{name:56}{value}")


def _read_cpu_seconds(out: Path) -> dict[str, float]:
    results = [json.loads(path.read_text()) for path in out.glob("*/result.json")]
    attempts = {result["name"]: result["attempts"][-1] for result in results}
    return {name: attempt["cpu_s"] for name, attempt in attempts.items() if attempt["created"]}


if __name__ == "__main__":
    typer.run(main)
