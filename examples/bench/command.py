"""The ``tondo bench`` command."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any

import typer

from tondo.app.client.session import platform
from tondo.app.errors import BadInput
from tondo.app.terminal.output import echo, print_note
from tondo.app.terminal.text import format_json


def bench(
    name: Annotated[str | None, typer.Argument(help="The benchmark to run. Default: all.")] = None,
    json: Annotated[
        Path | None, typer.Option("--json", help="Also write the results to this file.")
    ] = None,
    size: Annotated[
        int | None,
        typer.Option("--size", help="Number of events, rows or requests to generate."),
    ] = None,
    profile: Annotated[
        bool,
        typer.Option(
            "--profile",
            help="Profile prediction CPU time (serving benchmark only; requires py-spy).",
        ),
    ] = False,
) -> None:
    """Run benchmarks against their baselines and print the ratios."""
    results = [_profile_benchmark(name)] if profile else [*_run_benchmarks(name, size)]
    if json is not None:
        json.write_text(format_json(results[0] if name else results) + "\n")


def _profile_benchmark(name: str | None) -> dict[str, Any]:
    if name != "serving":
        raise BadInput(
            "only the serving benchmark supports --profile", "Run: tondo bench serving --profile"
        )
    from tondo.examples.bench.serving import run_profile

    result = run_profile(platform())
    echo(format_json(result))
    return result


def _run_benchmarks(name: str | None, size: int | None) -> Iterator[dict[str, Any]]:
    from tondo.examples.bench.registry import BASELINES, describe_baseline, run_bench

    for benchmark in [name] if name else BASELINES:
        print_note(f"bench {benchmark}: baseline {describe_baseline(benchmark)}")
        result = run_bench(platform(), benchmark, size)
        echo(format_json(result))
        yield result
