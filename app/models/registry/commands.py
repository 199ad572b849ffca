"""The ``tondo models`` commands, which manage the model registry."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.session import current_client, parse_pairs
from tondo.app.errors import NotFound, TondoError, usage
from tondo.app.models.runs import format_omitted_features, format_training_result
from tondo.app.terminal.output import (
    Columns,
    Output,
    OutputOption,
    confirm,
    echo,
    print_note,
    show_list,
    show_result,
)
from tondo.app.terminal.progress import progress
from tondo.app.terminal.text import (
    align_columns,
    format_cell,
    format_count,
    format_short_time,
    format_yaml,
    one_line,
)
from tondo.app.times import format_time, parse_time
from tondo.features.values.number_text import format_score

if TYPE_CHECKING:
    from tondo.app.models.registry.results import (
        AliasAtTime,
        ComparedModelMetric,
        CompressionResult,
        ExportedModel,
        ImportedModel,
        ListedAliasMove,
        ListedModel,
        ModelDetails,
        ModelDifference,
        ModelMetric,
        ModelPruningCandidate,
    )
    from tondo.app.models.runs import TrainingResult
    from tondo.app.monitoring.quality import ModelHealth, ModelHealthFinding

app = typer.Typer(help="Manage model versions and their aliases.", no_args_is_help=True)

VersionArgument = Annotated[
    str, typer.Argument(metavar="FAMILY[:VERSION|@ALIAS]", help="A model version.")
]

_MODEL_COLUMNS: Columns[ListedModel] = {
    "FAMILY": lambda row: row["family"],
    "VERSION": lambda row: row["version"],
    "ALIASES": lambda row: row["aliases"],
    "METRIC": lambda row: row["primaryMetric"],
    "VALUE": lambda row: row["primary"],
    "FRAMEWORK": lambda row: row["framework"],
    "CREATED": lambda row: format_short_time(row["createdAt"]),
    "OWNER": lambda row: row["owner"],
}

_NO_MODELS_MESSAGE = "No models yet. Train one: tondo train MODEL"


@app.command("list")
def list_models(
    family: Annotated[str | None, typer.Argument(help="Filter by model family.")] = None,
    output: OutputOption = Output.table,
) -> None:
    """List model versions."""
    rows = current_client().models(family or "")
    show_list(rows, _model_columns(rows), output, none=_NO_MODELS_MESSAGE)


@app.command()
@with_options("search_models")
def search(
    conditions: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="[CONDITION]…", help="Filters such as 'auc>0.7', team=eta or alias=champion."
        ),
    ] = None,
    output: OutputOption = Output.table,
    **options: Any,
) -> None:
    """Find versions by metrics, parameters, labels, aliases, data and other metadata.

    Lists the versions that match all conditions, newest first.
    """
    from tondo.app.models.runs import get_run_value

    with usage():
        rows = current_client().search_models(*(conditions or ()), **options)
    columns, sort = dict(_model_columns(rows)), options["sort"]
    if sort and sort.upper() not in columns:
        columns[sort.upper()] = lambda row: row["labels"].get(sort) or get_run_value(row, sort)
    is_filtered = conditions or options["after"]
    empty_message = "No matching versions." if is_filtered else _NO_MODELS_MESSAGE
    show_list(rows, columns, output, none=empty_message)
    if len(rows) == options["limit"]:
        print_note(f"For the next page, add --after {rows[-1]['family']}:{rows[-1]['version']}.")


@app.command()
def health(
    family: Annotated[str, typer.Argument(help="A model family. Default: all.")] = "",
    output: OutputOption = Output.table,
) -> None:
    """Show the maintenance health of models, worst first."""
    with usage(NotFound):
        models = current_client().model_health(family)
    if family and output is Output.table:
        echo(f"{models[0]['model']}: {models[0]['health']:.0%}")
        show_list(models[0]["findings"], _FINDING_COLUMNS, output, none=_NO_MODELS_MESSAGE)
    else:
        show_list(models, _HEALTH_COLUMNS, output, none=_NO_MODELS_MESSAGE)


_FINDING_COLUMNS: Columns[ModelHealthFinding] = {
    "ABOUT": lambda row: row["about"],
    "GOOD": lambda row: "yes" if row["good"] else "NO",
    "": lambda row: row["what"],
    "TO DO": lambda row: "" if row["good"] else row["hint"],
}
_HEALTH_COLUMNS: Columns[ModelHealth] = {
    "MODEL": lambda row: row["model"],
    "HEALTH": lambda row: f"{row['health']:.0%}",
    "LACKS": lambda row: ", ".join(each["about"] for each in row["findings"] if not each["good"]),
}


@app.command()
def lineage(reference: VersionArgument, output: OutputOption = Output.table) -> None:
    """Show a version's inputs and the versions derived from it."""
    with usage():
        data = current_client().lineage(reference)
    show_result(data, output, lambda: format_yaml(data))


@app.command()
def label(
    reference: VersionArgument,
    labels: Annotated[
        list[str],
        typer.Argument(
            metavar="NAME=VALUE…", help="Labels to set. An empty value removes the label."
        ),
    ],
    output: OutputOption = Output.table,
) -> None:
    """Set or remove a version's searchable labels."""
    changes = {name: value or None for name, value in parse_pairs(labels, "label").items()}
    with usage():
        result = current_client().label(reference, **changes)
    text = ", ".join(f"{name}={value}" for name, value in result["labels"].items()) or "no labels"
    show_result(result, output, lambda: f"{result['version']}: {one_line(text)}")


@app.command()
def show(reference: VersionArgument, output: OutputOption = Output.table) -> None:
    """Show one model version.

    Defaults to the champion, or to the latest version if the family has no champion.
    """
    with usage():
        data = current_client().model(reference)
    show_result(data, output, lambda: _format_details(data))


@app.command()
@with_options("_report")
def report(
    reference: VersionArgument,
    out: Annotated[
        Path | None, typer.Option(help="Output file. Default: FAMILY-VERSION.html.")
    ] = None,
    open_it: Annotated[bool, typer.Option("--open", help="Open the report in a browser.")] = False,
    **options: Any,
) -> None:
    """Write a version's evaluation report as HTML.

    For models that return a probability, the costs determine the recommended decision threshold.
    """
    version = current_client().model(reference)
    path = out or Path(f"{version['family']}-{version['version']}.html")
    echo(str(current_client().write_report(reference, path, **options)))
    if open_it:
        typer.launch(path.absolute().as_uri())


@app.command()
def compare(
    first: VersionArgument,
    second: VersionArgument,
    output: OutputOption = Output.table,
) -> None:
    """Compare two versions' metrics and test whether the difference is significant."""
    with usage():
        first_model, second_model = (
            current_client().model(reference) for reference in (first, second)
        )
    names = [f"{version['family']}:{version['version']}" for version in (first_model, second_model)]
    for name, version in zip(names, (first_model, second_model), strict=True):
        if version["prunedAt"] is not None:
            print_note(f"{name} was pruned; showing its recorded metrics.")
    rows = current_client().compare_models(*names)
    columns: Columns[ComparedModelMetric] = {
        "METRIC": lambda row: row["metric"],
        names[0]: lambda row: row["first"],
        names[1]: lambda row: row["second"],
        "DIFFERENCE": lambda row: row["difference"],
    }
    try:
        result = current_client().measure_difference(*names)
    except TondoError as error:
        print_note(f"Could not evaluate both versions on the same rows: {error.what}.")
    else:
        primary_row = next(row for row in rows if row["metric"] == f"test.{result['metric']}")
        primary_row |= {"low": result["low"], "high": result["high"]}
        columns = {**columns, "95 %": _format_interval}
        if not result["low"] <= (primary_row["difference"] or 0) <= result["high"]:
            print_note(
                "The metrics come from different test sets. Only the confidence interval "
                "was computed on the same rows."
            )
        print_note(_format_difference(result))
    show_list(rows, columns, output, none="Neither version has any metrics.")


def _format_interval(row: ComparedModelMetric) -> str:
    return f"{row['low']:+.4f} to {row['high']:+.4f}" if "low" in row else ""


def _format_difference(result: ModelDifference) -> str:
    """Describes whether the difference between two versions is significant."""
    values = f"{format_score(result['first'])} and {format_score(result['second'])}"
    verdict = "is not significant" if result["mayBeChance"] else "is significant"
    rows = f"{result['metric']} on the same {result['rows']:,} rows"
    return f"{rows}: {values}. The difference {verdict}."


@app.command()
def history(
    family: Annotated[str, typer.Argument(help="A model family.")],
    at: Annotated[
        str | None, typer.Option(metavar="TIME", help="Show the aliases as of this time.")
    ] = None,
    output: OutputOption = Output.table,
) -> None:
    """Show a model family's alias history."""
    with usage():
        timestamp = "" if at is None else format_time(parse_time(at))
        rows = current_client().aliases(family, timestamp)
    if at:
        aliases = [row for row in rows if "version" in row]
        show_list(aliases, _ALIAS_COLUMNS, output, none="No alias was set at that time.")
    else:
        moves = [row for row in rows if "to" in row]
        show_list(moves, _ALIAS_MOVE_COLUMNS, output, none="No alias changes found.")


_ALIAS_COLUMNS: Columns[AliasAtTime] = {
    "AT": lambda row: format_short_time(row["at"]),
    "ALIAS": lambda row: row["alias"],
    "VERSION": lambda row: row["version"],
}
_ALIAS_MOVE_COLUMNS: Columns[ListedAliasMove] = {
    "AT": lambda row: format_short_time(row["at"]),
    "ALIAS": lambda row: row["alias"],
    "TO": lambda row: row["to"],
    "PREVIOUS": lambda row: row["previous"],
    "ACTOR": lambda row: row["actor"],
    "REASON": lambda row: row["reason"],
}


@app.command()
@with_options("prune_models")
def prune(
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Only show what would be deleted.")
    ] = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")] = False,
    output: OutputOption = Output.table,
    **options: Any,
) -> None:
    """Delete the packages of old, unused versions.

    Their metadata, metrics and lineage are retained.
    """
    with progress("find old versions"):
        data = current_client().prune_models(dry_run=True, **options)
    columns: Columns[ModelPruningCandidate] = {
        "OLD VERSION": lambda row: row["version"],
        "CREATED": lambda row: format_short_time(row["createdAt"]),
        "MB": lambda row: f"{row['bytes'] / 1e6:,.1f}",
        "KEPT FOR": lambda row: row["keptFor"] or None,
    }
    if output is Output.table:
        show_list(data["versions"], columns, output, none="No versions are old enough to prune.")
    summary = f"{format_count(data['packages'], 'package')} ({data['bytes'] / 1e6:,.1f} MB)"
    text = f"would delete {summary}" if data["packages"] else "nothing to delete"
    if data["packages"] and not dry_run:
        if not yes:
            confirm(f"Delete {summary}?")
        with progress("prune"):
            data = current_client().prune_models(dry_run=False, **options)
        text = f"deleted {data['freed'] / 1e6:,.1f} MB"
    show_result(data, output, lambda: text)


@app.command()
@with_options("_promote", without=("version",))
def promote(
    reference: VersionArgument,
    alias: Annotated[str, typer.Option(help="The alias to move.")] = "champion",
    output: OutputOption = Output.table,
    **options: Any,
) -> None:
    """Point an alias at a version.

    It is first checked against the version that it replaces. Deployments that follow the alias
    then switch to it.
    """
    with usage():
        result = current_client().promote(reference, alias, options.pop("reason") or "", **options)
    if result.get("nothingToDo"):
        echo(f"nothing to do: {alias} of {result['family']} is already version {result['to']}")
        return
    old_target = "nothing" if result["previous"] is None else f"version {result['previous']}"
    text = f"{alias} of {result['family']} is now version {result['to']} (was {old_target})"
    text += f"\n{why}" if (why := result.get("why")) else ""
    show_result(result, output, lambda: text)


@app.command()
def rebuild(reference: VersionArgument, output: OutputOption = Output.table) -> None:
    """Retrain a version from its recorded inputs.

    The result must be identical to the original package. A missing package is restored.
    """
    with usage():
        result = current_client().rebuild(reference)
    restored_note = "; its missing package was restored" if result["restored"] else ""
    show_result(
        result,
        output,
        lambda: f"{result['version']} was reproduced: {result['digest']}{restored_note}",
    )


@app.command()
@with_options("compress")
def compress(
    reference: VersionArgument, output: OutputOption = Output.table, **options: Any
) -> None:
    """Evaluate compressed variants of a version and select the cheapest acceptable one.

    Variants are built from the recorded inputs by dropping unneeded columns, distilling into a
    small model and, for large networks, shrinking the weights.
    """
    with usage():
        result = current_client().compress(reference, **options)
    show_result(result, output, lambda: _format_variants(result))


@app.command("import")
@with_options("_import_model")
def import_model(
    family: Annotated[str, typer.Argument(help="The family to add the version to.")],
    file: Annotated[
        Path,
        typer.Argument(
            help="A joblib, XGBoost, LightGBM, ONNX or PyTorch file, MLflow folder or Tondo export."
        ),
    ],
    classes: Annotated[
        str,
        typer.Option(metavar="A,B,…", help="The family's classes, in the model's output order."),
    ] = "",
    output: OutputOption = Output.table,
    **options: Any,
) -> None:
    """Register an externally trained model.

    The model is evaluated on the family's test rows, and compared with the champion.
    """
    names = [name.strip() for name in classes.split(",")] if classes else ()
    result = current_client().import_model(family, file, classes=names, **options)
    show_result(result, output, lambda: _format_import_result(result))


@app.command("export")
def export_model(
    reference: VersionArgument,
    out: Annotated[Path, typer.Option(metavar="FILE", help="The file to write.")],
    features: Annotated[
        str | None,
        typer.Option(
            metavar="all|FILE",
            help="Include the online features of all entities, or of the keys in this table.",
        ),
    ] = None,
    output: OutputOption = Output.table,
) -> None:
    """Export a version as a signed file that another installation can import.

    With --features, the file also predicts on its own: see tondo serve.
    """
    result = current_client().export_model(reference, out, features=features)
    show_result(result, output, lambda: _format_export(result, out))


def _format_export(result: ExportedModel, out: Path) -> str:
    saved = f"{result['version']} saved to {out} ({result['bytes'] / 1e6:,.1f} MB)."
    arguments = f"{shlex.quote(out.name)} --trust {result['key']}"
    if "features" not in result:
        family = result["version"].partition(":")[0]
        return f"{saved} To import it:\ntondo models import {family} {arguments}"
    rows = [
        [view["view"], f"{view['entities']:,}", ", ".join(view["keys"]) or "all", view["asOf"]]
        for view in result["features"]
    ]
    table = align_columns([["VIEW", "ENTITIES", "CHOSEN BY", "AS OF"], *rows]) if rows else []
    return "\n".join([*table, f"{saved} To serve it:", f"tondo serve {arguments}"])


def _model_columns(rows: Sequence[ListedModel]) -> Columns[ListedModel]:
    """Returns the table columns, including PRUNED only if any version was pruned."""
    pruned_column: Columns[ListedModel] = {"PRUNED": lambda row: format_short_time(row["prunedAt"])}
    return {**_MODEL_COLUMNS, **(pruned_column if any(row["prunedAt"] for row in rows) else {})}


def _format_import_result(result: TrainingResult | ImportedModel) -> str:
    """Formats the result of an import."""
    if "origin" not in result:
        return format_training_result(result)
    origin = result["origin"]
    source = (
        f"{origin['version']} from the installation with key {origin['key']}"
        if origin
        else "already registered in this installation"
    )
    verdict = "eligible for promotion" if result["promotable"] else "held back from promotion"
    verdict = "promoted to champion" if result["promoted"] else verdict
    return f"{result['version']} is {source}\n{verdict}: {result['why']}"


def _format_variants(result: CompressionResult) -> str:
    """Formats the compression variants as a table, followed by the selected variant."""
    header = ["VARIANT", result["metric"].upper(), "LOSS", "COLUMNS", "ROW µs", "IN BATCHES", "KB"]
    cells = [
        [
            row["variant"],
            *(format_cell(row[name]) for name in ("value", "loss", "columns")),
            *(f"{row[name]:.1f}" for name in ("rowUs", "batchRowUs")),
            f"{row['bytes'] / 1e3:,.0f}",
        ]
        for row in result["variants"]
    ]
    lines = [*align_columns([header, *cells]), ""]
    lines += [f"{name}: {reason}" for name, reason in result["notMade"].items()]
    lines.append(result["why"])
    original_variant, *_ = result["variants"]
    selected_variant = next(row for row in result["variants"] if row["variant"] == result["picked"])
    dropped_columns = [
        name for name in selected_variant["without"] if name not in original_variant["without"]
    ]
    lines += [f"dropped columns: {', '.join(dropped_columns)}"] if dropped_columns else []
    lines += [format_training_result(result["registered"])] if result["registered"] else []
    return "\n".join(lines)


_MAX_OUTPUT_NAMES = 10
_CUSTOM_FORMAT_FIELDS = (
    *("metrics", "primary_metric", "primaryMetric", "primary"),
    *("created_at", "createdAt", "pruned_at", "prunedAt"),
)


def _format_details(data: ModelDetails) -> str:
    """Formats a version's metadata and metrics. Long lists appear only in YAML and JSON."""
    inputs = dict(data["inputs"])
    if "described" in inputs:  # it says in words what the digests stand for
        inputs["definition"] = inputs.pop("described")
    if "features" in inputs:
        inputs["features"] = f"{len(data['inputs']['features'])} from service {data['service']}"
    if "left_out" in inputs:
        inputs["left_out"] = format_omitted_features(data["inputs"]["left_out"])
    if refit := data["inputs"].get("refit"):
        inputs["refit"] = f"on all {refit['rows']:,} rows; the metrics describe the held-out model"
    fields = {k: v for k, v in data.items() if k not in _CUSTOM_FORMAT_FIELDS}
    times = {
        name: format_short_time(data[name]) for name in ("createdAt", "prunedAt") if data[name]
    }
    fields |= {"inputs": inputs, **times}
    if data["evaluation"]:
        fields["evaluation"] = f"tondo models report {data['family']}:{data['version']}"
    if "answer" in data:
        fields["answer"] = _format_output_type(**data["answer"])
    return "\n".join([format_yaml(fields), "", *align_columns(_metric_cells(data["metrics"]))])


def _format_output_type(
    kind: str, names: Sequence[str] = (), width: int = 0, kinds: Sequence[str] = ()
) -> str:
    """Formats a model's output type and its first few output names."""
    if kinds:
        names = [f"{name}: {each}" for name, each in zip(names, kinds, strict=True)]
    overflow_suffix = (
        f" and {len(names) - _MAX_OUTPUT_NAMES:,} more" if len(names) > _MAX_OUTPUT_NAMES else ""
    )
    description = (
        f"{width} numbers" if width else ", ".join(names[:_MAX_OUTPUT_NAMES]) + overflow_suffix
    )
    return f"{kind} ({description})" if description else kind


def _metric_cells(metrics: Sequence[ModelMetric]) -> list[list[str]]:
    names = list(dict.fromkeys(metric["name"] for metric in metrics))
    keys = list(dict.fromkeys((metric["split"], metric["segment"]) for metric in metrics))
    values = {(m["split"], m["segment"], m["name"]): m["value"] for m in metrics}
    rows = [
        [
            " ".join(part for part in key if part),
            *(format_cell(values.get((*key, n))) for n in names),
        ]
        for key in keys
    ]
    return [["METRICS", *names], *rows]
