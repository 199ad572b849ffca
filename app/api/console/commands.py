"""``tondo console``: the platform's pages in the browser."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from tondo.app.client.session import platform
from tondo.app.terminal.output import say

if TYPE_CHECKING:
    from tondo.app.api.results.platform import ConsoleTicket


def console(
    no_browser: Annotated[
        bool, typer.Option("--no-browser", help="Only print the address, which works once.")
    ] = False,
) -> None:
    """Open the console in the browser, signed in."""
    url = _address()
    say(url)
    if not no_browser:
        typer.launch(url)


def _address() -> str:
    """An address that opens a session within a minute, for who runs this command."""
    from tondo.app.client.opening import connect
    from tondo.app.errors import Unavailable
    from tondo.app.installation.settings import elsewhere

    place = elsewhere()
    if place is None:
        cluster, key = platform().cluster(), platform().home.operator_key
        if cluster is None or platform().settings.http.api == "off":
            raise Unavailable("the control API is not running", "Set http.api to on: tondo up")
        place = (cluster.http, key.read_text().strip())
    ticket: ConsoleTicket = connect(*place).ask("POST", "/tickets")
    return f"{place[0].rstrip('/')}{ticket['path']}"
