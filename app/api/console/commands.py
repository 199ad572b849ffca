"""``tondo console``: opens the web console."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from tondo.app.client.session import platform
from tondo.app.terminal.output import echo

if TYPE_CHECKING:
    from tondo.app.api.results.platform import ConsoleTicket


def console(
    no_browser: Annotated[
        bool, typer.Option("--no-browser", help="Only print the single-use sign-in URL.")
    ] = False,
) -> None:
    """Open the web console in a browser and sign in."""
    url = _sign_in_url()
    echo(url)
    if not no_browser:
        typer.launch(url)


def _sign_in_url() -> str:
    """Returns a sign-in URL for the current user, valid for one minute."""
    from tondo.app.client.opening import http_transport
    from tondo.app.errors import Unavailable
    from tondo.app.installation.variables import remote_endpoint

    endpoint = remote_endpoint()
    if endpoint is None:
        cluster, key_path = platform().cluster(), platform().home.operator_key
        if cluster is None or platform().settings.http.api == "off":
            raise Unavailable(
                "the control API is not running", "Set http.api to on, then run: tondo up"
            )
        endpoint = (cluster.http, key_path.read_text().strip())
    ticket: ConsoleTicket = http_transport(*endpoint).connection.ask("POST", "/tickets")
    return f"{endpoint[0].rstrip('/')}{ticket['path']}"
