"""``tondo models``: the model registry, Gallery."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.client.session import here, pairs
from tondo.app.errors import NotFound, TondoError, usage
from tondo.app.runs.commands.training import left_out_text, train_text
from tondo.app.terminal.output import (
    Columns,
    Output,
    OutputOption,
    aligned,
    as_yaml,
    brief,
    cell,
    confirm,
    counted,
    note,
    say,
    show_list,
    show_one,
)
from tondo.app.terminal.progress import progress
from tondo.app.terminal.shared_options import reads_files
from tondo.app.times import read_moment, written
from tondo.features.values.number_text import score_text

if TYPE_CHECKING:
    from tondo.app.models.results import (
        AliasAtTime,
        ComparedModelMetric,
        CompressionResult,
        ImportedModel,
        ListedAliasMove,
        ListedModel,
        ModelDetails,
        ModelDifference,
        ModelMetric,
        ModelPruningCandidate,
    )
    from tondo.app.monitoring.results.quality import ModelHealth, ModelHealthFinding
    from tondo.app.runs.results import TrainingResult

app = typer.Typer(help="Manage model versions and their aliases.", no_args_is_help=True)

Reference = Annotated[
    str, typer.Argument(metavar="FAMILY[:VERSION|@ALIAS]", help="A version of a family.")
]

_COLUMNS: Columns[ListedModel] = {
    "FAMILY": lambda row: row["family"],
    "VERSION": lambda row: row["version"],
    "ALIASES": lambda row: row["aliases"],
    "METRIC": lambda row: row["primaryMetric"],
    "VALUE": lambda row: row["primary"],
    "FRAMEWORK": lambda row: row["framework"],
    "CREATED": lambda row: brief(row["createdAt"]),
    "OWNER": lambda row: row["owner"],
}

_NONE = "There are no models yet. Train one: tondo train MODEL"


@app.command("list")
def list_models(
    family: Annotated[str | None, typer.Argument(help="Only this family.")] = None,
    output: OutputOption = Output.table,
) -> None:
    """List model versions."""
    rows = here().models(family)
    show_list(rows, _columns(rows), output, none=_NONE)


@app.command()
def search(
    conditions: Annotated[
        list[str] | None,
        typer.Argument(metavar="[CONDITION]…", help="E.g. 'auc>0.7', team=eta or alias=champion."),
    ] = None,
    sort: Annotated[
        str, typer.Option(metavar="NAME", help="Sort by a metric, the best first, or a parameter.")
    ] = "",
    limit: Annotated[int, typer.Option(min=1, help="Show at most this many.")] = 50,
    after: Annotated[
        str,
        typer.Option(metavar="FAMILY:VERSION", help="Continue after the last version of a page."),
    ] = "",
    output: OutputOption = Output.table,
) -> None:
    """Find versions by metrics, parameters, labels, aliases, data and other facts.

    The newest come first. All conditions must hold.
    """
    from tondo.app.runs.service.run_search import value_of

    with usage():
        rows = here().search_models(*(conditions or ()), sort=sort, limit=limit, after=after)
    columns = dict(_columns(rows))
    if sort and sort.upper() not in columns:
        columns[sort.upper()] = lambda row: row["labels"].get(sort) or value_of(row, sort)
    is_narrowed = conditions or after
    none = "No version matches." if is_narrowed else _NONE
    show_list(rows, columns, output, none=none)
    if len(rows) == limit:
        note(f"For more, add --after {rows[-1]['family']}:{rows[-1]['version']}.")


@app.command()
def health(
    family: Annotated[str, typer.Argument(help="A model family; by default all.")] = "",
    output: OutputOption = Output.table,
) -> None:
    """Show how well models are maintained, the worst first."""
    with usage(NotFound):
        models = here().model_health(family)
    if family and output is Output.table:
        say(f"{models[0]['model']}: {models[0]['health']:.0%}")
        show_list(models[0]["findings"], _FINDINGS, output, none=_NONE)
    else:
        show_list(models, _HEALTH, output, none=_NONE)


_FINDINGS: Columns[ModelHealthFinding] = {
    "ABOUT": lambda row: row["about"],
    "GOOD": lambda row: "yes" if row["good"] else "NO",
    "": lambda row: row["what"],
    "TO DO": lambda row: "" if row["good"] else row["hint"],
}
_HEALTH: Columns[ModelHealth] = {
    "MODEL": lambda row: row["model"],
    "HEALTH": lambda row: f"{row['health']:.0%}",
    "LACKS": lambda row: ", ".join(each["about"] for each in row["findings"] if not each["good"]),
}


@app.command()
def lineage(reference: Reference, output: OutputOption = Output.table) -> None:
    """Show what a version was made from, and which versions were made from it."""
    with usage():
        data = here().lineage(reference)
    show_one(data, output, lambda: as_yaml(data))


@app.command()
def label(
    reference: Reference,
    labels: Annotated[
        list[str], typer.Argument(metavar="NAME=VALUE…", help="Labels to set; NAME= removes one.")
    ],
    output: OutputOption = Output.table,
) -> None:
    """Set or remove labels of a version, by which it can be found."""
    changes = {name: value or None for name, value in pairs(labels, "label").items()}
    with usage():
        done = here().label(reference, **changes)
    text = ", ".join(f"{name}={value}" for name, value in done["labels"].items()) or "no labels"
    show_one(done, output, lambda: f"{done['version']}: {text}")


@app.command()
def show(reference: Reference, output: OutputOption = Output.table) -> None:
    """Show one model version.

    Without a version or alias, it is the champion, or else the newest version.
    """
    with usage():
        data = here().model(reference)
    show_one(data, output, lambda: _show_text(data))


@app.command()
def report(
    reference: Reference,
    out: Annotated[
        Path | None, typer.Option(help="The file to write; by default FAMILY-VERSION.html.")
    ] = None,
    false_alarm: Annotated[float, typer.Option(min=0, help="What a false alarm costs.")] = 1.0,
    miss: Annotated[float, typer.Option(min=0, help="What a missed case costs.")] = 1.0,
    open_it: Annotated[bool, typer.Option("--open", help="Show it in the browser.")] = False,
) -> None:
    """Write the evaluation of a version as an HTML page.

    The costs decide which threshold the page recommends, for models that answer a probability.
    """
    version = here().model(reference)
    path = out or Path(f"{version['family']}-{version['version']}.html")
    say(str(here().write_report(reference, path, false_alarm=false_alarm, miss=miss)))
    if open_it:
        typer.launch(path.absolute().as_uri())


@app.command()
def compare(
    first: Reference,
    second: Reference,
    output: OutputOption = Output.table,
) -> None:
    """Compare the metrics of two versions, and measure both on the same rows."""
    with usage():
        left, right = (here().model(each) for each in (first, second))
    names = [f"{version['family']}:{version['version']}" for version in (left, right)]
    for name, version in zip(names, (left, right), strict=True):
        if version["prunedAt"] is not None:
            note(f"{name} was pruned; its metrics are those on record.")
    rows = here().compare_models(*names)
    columns: Columns[ComparedModelMetric] = {
        "METRIC": lambda row: row["metric"],
        names[0]: lambda row: row["first"],
        names[1]: lambda row: row["second"],
        "DIFFERENCE": lambda row: row["difference"],
    }
    try:
        measured = here().measure_difference(*names)
    except TondoError as error:
        note(f"They were not measured on the same rows: {error.what}.")
    else:
        primary = next(row for row in rows if row["metric"] == f"test.{measured['metric']}")
        primary |= {"low": measured["low"], "high": measured["high"]}
        columns = {**columns, "95 %": _interval}
        if not measured["low"] <= (primary["difference"] or 0) <= measured["high"]:
            note("The metrics are from different rows; only the interval is from the same ones.")
        note(_difference_text(measured))
    show_list(rows, columns, output, none="Neither version has a metric.")


def _interval(row: ComparedModelMetric) -> str:
    return f"{row['low']:+.4f} to {row['high']:+.4f}" if "low" in row else ""


def _difference_text(measured: ModelDifference) -> str:
    """Whether two versions can be told apart, in a sentence."""
    values = f"{score_text(measured['first'])} and {score_text(measured['second'])}"
    verdict = "may be chance" if measured["mayBeChance"] else "is more than chance"
    rows = f"{measured['metric']} on the same {measured['rows']:,} rows"
    return f"{rows}: {values}. The difference {verdict}."


@app.command()
def history(
    family: Annotated[str, typer.Argument(help="A model family.")],
    at: Annotated[
        str | None, typer.Option(metavar="TIME", help="Show the aliases as they were at this time.")
    ] = None,
    output: OutputOption = Output.table,
) -> None:
    """Show how a family's aliases moved between versions."""
    with usage():
        moment = "" if at is None else written(read_moment(at))
        rows = here().aliases(family, moment)
    if at:
        aliases = [row for row in rows if "version" in row]
        show_list(aliases, _ALIASES, output, none="No alias was set at that time.")
    else:
        moves = [row for row in rows if "to" in row]
        show_list(moves, _MOVES, output, none="No alias has been moved.")


_ALIASES: Columns[AliasAtTime] = {
    "AT": lambda row: brief(row["at"]),
    "ALIAS": lambda row: row["alias"],
    "VERSION": lambda row: row["version"],
}
_MOVES: Columns[ListedAliasMove] = {
    "AT": lambda row: brief(row["at"]),
    "ALIAS": lambda row: row["alias"],
    "TO": lambda row: row["to"],
    "PREVIOUS": lambda row: row["previous"],
    "ACTOR": lambda row: row["actor"],
    "REASON": lambda row: row["reason"],
}


@app.command()
def prune(
    keep: Annotated[
        int, typer.Option(min=1, help="Keep this many of the newest versions of each family.")
    ] = 10,
    older_than: Annotated[
        str, typer.Option(metavar="TIME", help="Keep versions that are not older than this.")
    ] = "90d",
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Only show what would be deleted.")
    ] = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")] = False,
    output: OutputOption = Output.table,
) -> None:
    """Delete the packages of old versions that nothing needs.

    Their records stay, with metrics and lineage.
    """
    with progress("find old versions"):
        data = here().prune_models(keep=keep, older_than=older_than, dry_run=True)
    columns: Columns[ModelPruningCandidate] = {
        "OLD VERSION": lambda row: row["version"],
        "CREATED": lambda row: brief(row["createdAt"]),
        "MB": lambda row: f"{row['bytes'] / 1e6:,.1f}",
        "KEPT FOR": lambda row: row["keptFor"] or None,
    }
    if output is Output.table:
        show_list(data["versions"], columns, output, none="No version is old enough.")
    what = f"{counted(data['packages'], 'package')} with {data['bytes'] / 1e6:,.1f} MB"
    text = f"would delete {what}" if data["packages"] else "nothing to delete"
    if data["packages"] and not dry_run:
        if not yes:
            confirm(f"Delete {what}?")
        with progress("prune"):
            data = here().prune_models(keep=keep, older_than=older_than)
        text = f"deleted {data['freed'] / 1e6:,.1f} MB"
    show_one(data, output, lambda: text)


@app.command()
def promote(
    reference: Reference,
    alias: Annotated[str, typer.Option(help="The alias to move.")] = "champion",
    reason: Annotated[str, typer.Option(help="The reason, for the record.")] = "",
    force: Annotated[
        bool, typer.Option("--force", help="Promote a version that its gates held; needs --reason.")
    ] = False,
    output: OutputOption = Output.table,
) -> None:
    """Move an alias to a version.

    Deployments that follow the alias move with it.
    """
    with usage():
        done = here().promote(reference, alias, reason, force=force)
    if done.get("nothingToDo"):
        say(f"nothing to do: {alias} of {done['family']} is version {done['to']} already")
        return
    was = "nothing" if done["previous"] is None else f"version {done['previous']}"
    text = f"{alias} of {done['family']} is version {done['to']} now (was {was})"
    show_one(done, output, lambda: text)
    for remark in done.get("remarks", ()):
        note(f"warning: {remark}")


@app.command()
def rebuild(reference: Reference, output: OutputOption = Output.table) -> None:
    """Train a version again from its recorded inputs.

    The result must be the same package; a lost package is stored again.
    """
    with usage():
        done = here().rebuild(reference)
    stored = "; its package was lost and is stored again" if done["restored"] else ""
    show_one(done, output, lambda: f"{done['version']} is the same: {done['digest']}{stored}")


@app.command()
def compress(
    reference: Reference,
    max_loss: Annotated[
        float | None,
        typer.Option(
            min=0, help="How much worse its metric may become; by default half a percent of it."
        ),
    ] = None,
    register: Annotated[
        bool, typer.Option("--register", help="Make a new version of the variant that is picked.")
    ] = False,
    output: OutputOption = Output.table,
) -> None:
    """Compare cheaper variants of a version, and pick one.

    They are made from its recorded inputs: without columns that it can do without, as a small model
    that learns its scores, and with smaller weights if it is a large network.
    """
    with usage():
        done = here().compress(reference, max_loss=max_loss, register=register)
    show_one(done, output, lambda: _variants_text(done))


@app.command("import")
def import_model(
    family: Annotated[str, typer.Argument(help="The family to add the version to.")],
    file: Annotated[
        Path,
        typer.Argument(
            help="A file of joblib, XGBoost, LightGBM, ONNX or PyTorch, MLflow's folder, an export."
        ),
    ],
    project: Annotated[
        Path | None, typer.Option(help="The project with the family's model.py.")
    ] = None,
    promote: Annotated[
        bool, typer.Option("--promote", help="Make it champion if it passes its gates.")
    ] = False,
    fill: Annotated[
        str,
        typer.Option(
            metavar="median|NUMBER", help="What an ONNX model reads for every missing number."
        ),
    ] = "",
    learned_until: Annotated[
        str,
        typer.Option(metavar="TIME", help="The time of its newest training row."),
    ] = "",
    trust: Annotated[
        list[str] | None,
        typer.Option(metavar="KEY", help="Accept versions exported by the installation with KEY."),
    ] = None,
    positive_class: Annotated[
        str, typer.Option(metavar="NAME", help="The class whose probability the family returns.")
    ] = "",
    classes: Annotated[
        str,
        typer.Option(metavar="A,B,…", help="The family's classes in the order of the model's."),
    ] = "",
    output: OutputOption = Output.table,
    model_output: Annotated[
        str,
        typer.Option(
            metavar="NAME,…", help="The output to serve, or one for each part of the answer."
        ),
    ] = "",
) -> None:
    """Register a model that was trained elsewhere.

    It is evaluated on the family's own test rows, unless it is a version that was exported.
    """
    done = here().import_model(
        family,
        file,
        project=project,
        learned_until=learned_until or None,
        trust=trust or (),
        promote=promote,
        fill=fill,
        positive_class=positive_class,
        classes=[name.strip() for name in classes.split(",")] if classes else (),
        model_output=model_output,
    )
    show_one(done, output, lambda: _import_text(done))


@app.command("export")
def export_model(
    reference: Reference,
    out: Annotated[Path, typer.Option(metavar="FILE", help="The file to write.")],
    output: OutputOption = Output.table,
) -> None:
    """Write a version into one signed file, which another installation can import."""
    done = here().export_model(reference, out)
    family = done["version"].partition(":")[0]
    there = f"tondo models import {family} {out.name} --trust {done['key']}"
    text = f"{done['version']} is in {out} ({done['bytes'] / 1e6:,.1f} MB). To import it elsewhere:"
    show_one(done, output, lambda: f"{text}\n{there}")


@app.command()
@reads_files
def predict(
    reference: Reference,
    spine: Annotated[
        str, typer.Option(metavar="FILE|lake.TABLE", help="The rows: keys, request fields, time.")
    ],
    out: Annotated[
        str, typer.Option(metavar="FILE|lake.TABLE", help="Where rows and predictions go.")
    ],
    time: Annotated[
        str, typer.Option(metavar="COLUMN", help="The rows' time column.")
    ] = "event_time",
    run_id: Annotated[str, typer.Option("--run", help="An id for this run.")] = "",
    part: Annotated[
        str, typer.Option(metavar="query|item", help="Take the vectors of a side of two towers.")
    ] = "",
    output: OutputOption = Output.table,
    written: Any = None,
) -> None:
    """Predict many rows with point-in-time features."""
    about = {"time": time, "part": part, "run": run_id}
    done = here().write_predictions(reference, spine, out, **about, **written)
    for remark in done["remarks"]:
        note(remark)
    made_by = f"{done['family']}:{done['version']}"
    place = done["out"] if out.startswith("lake.") else out  # a table's name may have a prefix
    text = f"{done['rows']:,} rows by {made_by} into {place} (run {done['run']})"
    show_one(done, output, lambda: text)


def _columns(rows: Sequence[ListedModel]) -> Columns[ListedModel]:
    """The columns of a list of versions; that of pruned ones only if there are some."""
    pruned: Columns[ListedModel] = {"PRUNED": lambda row: brief(row["prunedAt"])}
    return {**_COLUMNS, **(pruned if any(row["prunedAt"] for row in rows) else {})}


def _import_text(done: TrainingResult | ImportedModel) -> str:
    """What a model file became, or an exported version."""
    if "origin" not in done:
        return train_text(done)
    origin = done["origin"]
    was = f"{origin['version']} of {origin['key']}" if origin else "from here, and unchanged"
    return f"{done['version']} is {was}"


def _variants_text(done: CompressionResult) -> str:
    """A table of the variants, and what was decided."""
    head = ["VARIANT", done["metric"].upper(), "LOSS", "COLUMNS", "ROW µs", "IN BATCHES", "KB"]
    cells = [
        [
            row["variant"],
            *(cell(row[name]) for name in ("value", "loss", "columns")),
            *(f"{row[name]:.1f}" for name in ("rowUs", "batchRowUs")),
            f"{row['bytes'] / 1e3:,.0f}",
        ]
        for row in done["variants"]
    ]
    lines = [*aligned([head, *cells]), ""]
    lines += [f"{name}: {why}" for name, why in done["notMade"].items()]
    lines.append(done["why"])
    original, *_ = done["variants"]
    picked = next(row for row in done["variants"] if row["variant"] == done["picked"])
    fewer = [name for name in picked["without"] if name not in original["without"]]
    lines += [f"it does without {', '.join(fewer)}"] if fewer else []
    lines += [train_text(done["registered"])] if done["registered"] else []
    return "\n".join(lines)


_NAMES = 10
_SHOWN_ELSEWHERE = (
    *("metrics", "primary_metric", "primaryMetric", "primary"),
    *("created_at", "createdAt", "pruned_at", "prunedAt"),
)


def _show_text(data: ModelDetails) -> str:
    """The version's facts, then its metrics as a table; only YAML and JSON have the long lists."""
    inputs = dict(data["inputs"])
    if "features" in inputs:
        inputs["features"] = f"{len(data['inputs']['features'])} of service {data['service']}"
    if "left_out" in inputs:
        inputs["left_out"] = left_out_text(data["inputs"]["left_out"])
    shown = {k: v for k, v in data.items() if k not in _SHOWN_ELSEWHERE}
    times = {name: brief(data[name]) for name in ("createdAt", "prunedAt") if data[name]}
    shown |= {"inputs": inputs, **times}
    if data["evaluation"]:
        shown["evaluation"] = f"tondo models report {data['family']}:{data['version']}"
    if "answer" in data:
        shown["answer"] = _answer_text(**data["answer"])
    return "\n".join([as_yaml(shown), "", *aligned(_metric_cells(data["metrics"]))])


def _answer_text(kind: str, names: Sequence[str] = (), width: int = 0) -> str:
    """What a model answers, with the first of its names."""
    more = f" and {len(names) - _NAMES:,} more" if len(names) > _NAMES else ""
    parts = f"{width} numbers" if width else ", ".join(names[:_NAMES]) + more
    return f"{kind} ({parts})" if parts else kind


def _metric_cells(metrics: Sequence[ModelMetric]) -> list[list[str]]:
    names = list(dict.fromkeys(metric["name"] for metric in metrics))
    places = list(dict.fromkeys((metric["split"], metric["segment"]) for metric in metrics))
    values = {(m["split"], m["segment"], m["name"]): m["value"] for m in metrics}
    rows = [
        [" ".join(part for part in place if part), *(cell(values.get((*place, n))) for n in names)]
        for place in places
    ]
    return [["METRICS", *names], *rows]
