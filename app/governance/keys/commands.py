"""The ``tondo keys`` commands, which manage API keys."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, Annotated, Any

import typer

from tondo.app.client.command_options import with_options
from tondo.app.client.session import current_client
from tondo.app.errors import usage
from tondo.app.terminal.output import Columns, Output, OutputOption, echo, print_note, show_list
from tondo.app.terminal.text import format_short_time

if TYPE_CHECKING:
    from tondo.app.governance.keys.results import ListedApiKey

app = typer.Typer(help="Create, list and revoke API keys.", no_args_is_help=True)

KeyNameArgument = Annotated[
    str, typer.Argument(help="Key name, or PROJECT/NAME for a project key.")
]


@app.command()
@with_options("create_key")
def create(name: KeyNameArgument, **options: Any) -> None:
    """Create an API key. The secret is shown only once.

    A key is limited to one project, unless an operator names several or asks for all of them.
    """
    client = current_client()
    with usage():
        secret = client.create_key(name, **options)
    print_note(f"Created key {name}. Save it now: it cannot be shown again.")
    echo(secret)
    digest = hashlib.sha256(secret.encode()).hexdigest()
    for key in client.keys():  # noqa: SIM118
        if key["sha256"] == digest and (reach := key.get("reach")):
            print_note(f"Scope: {reach}")


@app.command("list")
def list_keys(output: OutputOption = Output.table) -> None:
    """List the active API keys."""
    columns: Columns[ListedApiKey] = {
        "NAME": lambda row: row["name"],
        "CREATED": lambda row: format_short_time(row["createdAt"]),
        "SCOPE": lambda row: row.get("reach"),
        "EXPIRES": lambda row: format_short_time(row.get("expiresAt")),
        "SHA256": lambda row: row["sha256"][:12],
    }
    empty_message = "No API keys found. Create one: tondo keys create NAME"
    show_list(current_client().keys(), columns, output, none=empty_message)


@app.command()
def revoke(name: KeyNameArgument) -> None:
    """Revoke an API key; this takes effect within a second."""
    current_client().revoke_key(name)
    echo(f"key {name} revoked")
