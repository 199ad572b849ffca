"""``tondo bench``."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Annotated, Any

import typer

from tondo.app.client.session import platform
from tondo.app.errors import BadInput
from tondo.app.terminal.output import as_json, note, say


def bench(
    name: Annotated[str | None, typer.Argument(help="The benchmark to run. Default: all.")] = None,
    json: Annotated[
        Path | None, typer.Option("--json", help="Also write the results to this file.")
    ] = None,
    size: Annotated[
        int | None,
        typer.Option("--size", help="How many events, rows or requests to generate."),
    ] = None,
    profile: Annotated[
        bool,
        typer.Option(
            "--profile",
            help="Say what a prediction spends CPU time on. Only for serving; needs py-spy.",
        ),
    ] = False,
) -> None:
    """Run benchmarks against their baselines and print the ratios."""
    results = [_profiled(name)] if profile else [*_measured(name, size)]
    if json is not None:
        json.write_text(as_json(results[0] if name else results) + "\n")


def _profiled(name: str | None) -> dict[str, Any]:
    if name != "serving":
        raise BadInput("only serving has a profile", "Run: tondo bench serving --profile")
    from tondo.examples.bench.serving import run_profile

    found = run_profile(platform())
    say(as_json(found))
    return found


def _measured(name: str | None, size: int | None) -> Iterator[dict[str, Any]]:
    from tondo.examples.bench.registry import BASELINES, baseline, run_bench

    for each in [name] if name else BASELINES:
        note(f"bench {each}: baseline {baseline(each)}")
        found = run_bench(platform(), each, size)
        say(as_json(found))
        yield found
