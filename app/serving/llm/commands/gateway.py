"""``tondo llm``: the GenAI Gateway."""

from __future__ import annotations

from functools import partial
from operator import itemgetter
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.session import current_client, platform
from tondo.app.errors import BadInput, NotFound, Unavailable
from tondo.app.serving.llm.commands import prompts
from tondo.app.terminal.output import Columns, Output, OutputOption, echo, print_note, show_list

if TYPE_CHECKING:
    from tondo.app.installation.gateway_home import LlmHome
    from tondo.app.serving.llm.results.gateway import (
        ListedLlmKey,
        LlmAccount,
        LlmAuditFile,
        LlmCost,
        LlmModel,
    )
    from tondo.app.serving.llm.results.guardrails import DetectorAccuracy, GuardrailTestLine

app = typer.Typer(help="The GenAI Gateway: one API for many language models.", no_args_is_help=True)
keys = typer.Typer(help="Manage gateway API keys.", no_args_is_help=True)
app.add_typer(keys, name="keys")
prompts.register(app)

KeyNameArgument = Annotated[str, typer.Argument(help="The name of the key.")]


def _gateway_home() -> LlmHome:
    from tondo.app.installation.gateway_home import LlmHome

    return LlmHome.of(platform())


@app.command()
def init() -> None:
    """Create the default gateway configuration file."""
    home = _gateway_home()
    echo(f"wrote {home.config}" if _write_config(home) else f"{home.config} already exists")


def _write_config(home: LlmHome) -> bool:
    """Creates the default configuration file. Returns False if the file already exists."""
    from tondo.app.installation.audit_log.record import PLATFORM_KIND, audit_attempt
    from tondo.app.installation.services import GATEWAY
    from tondo.app.serving.llm.service.assembly import write_default_config

    if home.config.exists():
        return False
    with audit_attempt(platform(), PLATFORM_KIND, GATEWAY.name, "init"):
        return write_default_config(home)


@app.command()
def start() -> None:
    """Deploy the gateway, or apply a changed configuration. The platform must be running."""
    from tondo.app.installation.audit_log.record import PLATFORM_KIND, audit_failures
    from tondo.app.installation.service_switch import start_service
    from tondo.app.installation.services import GATEWAY
    from tondo.app.serving.llm.service.assembly import deploy_gateway
    from tondo.app.serving.llm.service.config_file import load_config
    from tondo.app.serving.llm.service.trials import PolicyTester

    home = _gateway_home()
    if _write_config(home):
        print_note(f"wrote {home.config}")
    # Fail early: Ray would retry the replicas for minutes without naming the missing model.
    with audit_failures(platform(), PLATFORM_KIND, GATEWAY.name, "start"):
        for policy in load_config(home.config).policies.values():
            PolicyTester(policy)
    cluster = start_service(platform(), GATEWAY, partial(deploy_gateway, platform()))
    echo(f"the gateway is ready at {cluster.http}/llm/v1")


@app.command()
def serve(
    model: Annotated[
        str,
        typer.Argument(
            help="OWNER/NAME[:FILE][@REVISION] on Hugging Face, a folder or a GGUF file."
        ),
    ],
    name: Annotated[str, typer.Option(help="The route's name. Default: from the model's.")] = "",
    min_replicas: Annotated[
        int | None, typer.Option(help="With 0, it stops when idle. Default: 1.")
    ] = None,
    max_replicas: Annotated[int | None, typer.Option(help="Default: the minimum, or 1.")] = None,
    cpus: Annotated[
        int | None, typer.Option(help="CPUs per replica. Default: all but one.")
    ] = None,
    gpus: Annotated[int | None, typer.Option(help="GPUs per replica, for vLLM.")] = None,
    context_tokens: Annotated[
        int | None, typer.Option(help="The limit of a prompt and its answer. Default: 4096.")
    ] = None,
    concurrency: Annotated[
        int | None, typer.Option(help="Requests that a replica answers at once. Default: 4.")
    ] = None,
    quantization: Annotated[
        str | None, typer.Option(help="8bit (default) or none, when converting for llama.cpp.")
    ] = None,
    wait: Annotated[bool, typer.Option(help="Wait until the model answers.")] = True,
) -> None:
    """Run an open model as a route of the gateway, and start the gateway if necessary."""
    from tondo.app.installation.services import GATEWAY, enabled_services

    client = current_client()
    if client._transport.is_local and platform().cluster() is None:
        raise Unavailable("the platform is not running", "Start it: tondo up")
    options = {"min_replicas": min_replicas, "max_replicas": max_replicas, "cpus": cpus}
    options |= {"gpus": gpus, "context_tokens": context_tokens, "concurrency": concurrency}
    fields = {n: v for n, v in {**options, "quantization": quantization}.items() if v is not None}
    name = client.serve_llm(model, name, wait=False, **fields)["metadata"]["name"]
    if client._transport.is_local and GATEWAY not in enabled_services(platform().home):
        start()  # while the model starts
    if not wait:
        echo(f"{name} is starting. To follow it, run: tondo why LanguageModel/{name}")
        return
    (condition,) = client._wait_for_llm(name)["status"]["conditions"]
    if condition["hint"]:
        print_note(f"Warning: {condition['message']}. {condition['hint']}")
    echo(f"the gateway serves {name}")


@app.command()
def stop() -> None:
    """Stop the gateway. The ledger, keys, prompts and audit log are preserved."""
    from tondo.app.installation.service_switch import stop_service
    from tondo.app.installation.services import GATEWAY
    from tondo.app.serving.llm.service.assembly import stop_gateway

    stop_service(platform(), GATEWAY, partial(stop_gateway, platform()))
    echo("the gateway is stopped")


@app.command()
def routes(output: OutputOption = Output.table) -> None:
    """List the models with their targets and policies."""
    columns: Columns[LlmModel] = {
        "MODEL": lambda row: row["model"],
        "TARGETS": lambda row: ", ".join(row["targets"]),
        "POLICY": lambda row: row["policy"] or "-",
        "CACHE": lambda row: f"{row['cacheSeconds']} s" if row["cacheSeconds"] else "-",
    }
    show_list(current_client().llm_models(), columns, output, none="No models are configured.")


@app.command()
def spend(
    by: Annotated[
        str, typer.Option(help="Group by day, project, key, user, model or served, e.g. user,day.")
    ] = "",
    days: Annotated[int, typer.Option(min=1, help="Number of days to cover with --by.")] = 30,
    output: OutputOption = Output.table,
) -> None:
    """List each account's spending and limit. HELD is the amount reserved by replicas."""
    empty_message = "Nothing has been spent yet."
    if not by:
        account_columns: Columns[LlmAccount] = {
            "ACCOUNT": lambda row: row["account"],
            "UNIT": lambda row: row["unit"],
            "SPENT": lambda row: row["spent"],
            "HELD": lambda row: row["held"],
            "LIMIT": lambda row: row["limit"],
        }
        # Scripts written for earlier releases expect only accounts with a limit.
        rows = current_client().llm_spend(unlimited=output is Output.table)
        show_list(rows, account_columns, output, none=empty_message)
        return
    columns: Columns[LlmCost] = {
        **{name.upper(): itemgetter(name) for name in _split_commas(by)},
        "REQUESTS": lambda row: row["requests"],
        "INPUT": lambda row: row["inputTokens"],
        "OUTPUT": lambda row: row["outputTokens"],
        "USD": lambda row: round(row["usd"], 6),
    }
    show_list(current_client().llm_costs(by, days), columns, output, none=empty_message)


@app.command("test-policy")
def try_on_file(
    policy: Annotated[str, typer.Argument(help="The name of the guardrail policy to test.")],
    file: Annotated[
        Path, typer.Argument(help="A file with one message or JSON chat request per line.")
    ],
    output: OutputOption = Output.table,
) -> None:
    """Test a policy on each line of a file. Nothing is sent to a model."""
    from tondo.app.serving.llm.service.config_file import load_config
    from tondo.app.serving.llm.service.trials import PolicyTester

    policies = load_config(_gateway_home().config).policies
    if policy not in policies:
        raise NotFound(
            f"policy {policy!r} not found",
            f"Available policies: {', '.join(policies) or 'none'}.",
        )
    try:
        lines = file.read_text().splitlines()
    except (OSError, UnicodeDecodeError) as error:
        raise BadInput(f"{file} cannot be read: {error}") from None
    trial = PolicyTester(policies[policy])
    rows: list[GuardrailTestLine] = [{"line": n, **trial(line)} for n, line in enumerate(lines, 1)]
    columns: Columns[GuardrailTestLine] = {
        "LINE": lambda row: row["line"],
        "OUTCOME": lambda row: row["outcome"],
        "FOUND": lambda row: ", ".join(row["found"]) or "-",
        "BECOMES": lambda row: row["becomes"],
    }
    show_list(rows, columns, output, none="The file is empty.")


@app.command()
def detectors(output: OutputOption = Output.table) -> None:
    """Measure the accuracy of the guardrail detectors on public datasets."""
    from tondo.app.serving.llm.service.trials import measure_detectors

    columns: Columns[DetectorAccuracy] = {
        "DETECTOR": lambda row: row["detector"],
        "FOUND": lambda row: _format_fraction(row["found"], row["values"]),
        "WRONG": lambda row: _format_fraction(row["wrong"], row["texts"]),
        "DATA": lambda row: row["data"],
    }
    show_list(measure_detectors(), columns, output, none="")


@app.command()
def audit(output: OutputOption = Output.table) -> None:
    """Check the audit log for changed or removed records."""
    from tondo.app.installation.gateway_audit import collect_gateway_audit
    from tondo.genai_gateway.records.chain import verify_audit

    collect_gateway_audit(platform())
    verdicts = {
        path.name: verify_audit(path) for path in sorted(_gateway_home().audit.glob("*.jsonl"))
    }
    rows: list[LlmAuditFile] = [
        {"file": name, "records": v.records, "whole": v.is_intact, "brokenAt": v.broken_at or None}
        for name, v in verdicts.items()
    ]
    columns: Columns[LlmAuditFile] = {
        "FILE": lambda row: row["file"],
        "RECORDS": lambda row: row["records"],
        "WHOLE": lambda row: "yes" if row["whole"] else f"no, from line {row['brokenAt']}",
    }
    show_list(rows, columns, output, none="The audit log is empty.")
    if not all(verdict.is_intact for verdict in verdicts.values()):
        raise Unavailable(
            "records in the audit log were changed or removed",
            "Compare the files with a backup, and check who can write to them.",
        )


@keys.command()
@with_options("create_llm_key")
def create(
    name: KeyNameArgument,
    models: Annotated[
        str | None, typer.Option(help="Allowed models, as comma-separated patterns. Default: all.")
    ] = None,
    scopes: Annotated[
        str | None,
        typer.Option(help="Comma-separated scopes. Default: chat, embeddings and models."),
    ] = None,
    **options: Any,
) -> None:
    """Create an API key and print its secret. The secret is shown only once."""
    for field, text in {"models": models, "scopes": scopes}.items():
        options[field] = None if text is None else _split_commas(text)
    secret = current_client().create_llm_key(name, **options)
    print_note(f"Created key {name}. Save it now; it will not be shown again:")
    echo(secret)


@keys.command("list")
def list_keys(output: OutputOption = Output.table) -> None:
    """List API keys, without their secrets."""
    columns: Columns[ListedLlmKey] = {
        "NAME": lambda row: row["name"],
        "PROJECT": lambda row: row.get("project") or "-",
        "MODELS": lambda row: ",".join(row.get("models", ["*"])),
        "SCOPES": lambda row: ",".join(row.get("scopes", ["*"])),
        "USD/MONTH": lambda row: row.get("usd_per_month") or "-",
        "SHA256": lambda row: row["sha256"][:12],
    }
    empty_message = "No keys found. Create one with: tondo llm keys create NAME"
    show_list(current_client().llm_keys(), columns, output, none=empty_message)


@keys.command()
def revoke(name: KeyNameArgument) -> None:
    """Revoke an API key. This takes effect within a second."""
    current_client().revoke_llm_key(name)
    echo(f"revoked key {name}")


def _split_commas(text: str) -> list[str]:
    return [each.strip() for each in text.split(",") if each.strip()]


def _format_fraction(count: int, total: int) -> str:
    """Formats a fraction as ``883 of 1000, 88.3 %``, or as a dash if the total is 0."""
    return f"{count} of {total}, {count / total:.1%}".replace("%", " %") if total else "-"
