"""``tondo login`` and ``tondo logout``: single sign-on from the command line."""

from __future__ import annotations

import webbrowser
from collections.abc import Callable
from typing import Annotated

import typer

from tondo.app.client.session import require_operator_in_job
from tondo.app.errors import usage
from tondo.app.terminal.output import echo, print_note


def login(
    url: Annotated[str, typer.Argument(metavar="URL", help="The platform's URL.")],
    no_browser: Annotated[
        bool, typer.Option("--no-browser", help="Sign in on another device, if possible.")
    ] = False,
    port: Annotated[
        int,
        typer.Option(min=0, max=65535, help="Port for the browser redirect; 0 picks a free port."),
    ] = 0,
) -> None:
    """Sign in to a platform with single sign-on.

    Opens a browser. If no browser is available, prints a code to enter on another device.
    """
    from tondo.app.access.login import address, sign_in
    from tondo.app.access.private_urls import is_secure_url

    require_operator_in_job()
    with usage():
        url = address(url)
    if not is_secure_url(url):
        print_note(
            f"Warning: {url} does not use HTTPS. Others on the network can read your traffic."
        )
    user = sign_in(url, print_note, None if no_browser else _find_browser_opener(), port)
    echo(f"signed in to {url} as {user}")


def logout(
    url: Annotated[
        str | None, typer.Argument(metavar="URL", help="The platform's URL. Default: all.")
    ] = None,
) -> None:
    """Sign out of one platform or all platforms."""
    from tondo.app.access.login import sign_out, signed_in

    require_operator_in_job()
    urls = signed_in() if url is None else [url]
    for platform_url in urls:
        with usage():
            sign_out(platform_url)
        echo(f"signed out of {platform_url}")
    if not urls:
        echo("You are not signed in to any platform.")


def _find_browser_opener() -> Callable[[str], object] | None:
    """Returns a function that opens a URL, or None if this machine has no browser."""
    try:
        webbrowser.get()
    except webbrowser.Error:
        return None
    return _open_in_browser


def _open_in_browser(url: str) -> None:
    print_note(f"Sign in with your browser. If it does not open automatically, visit:\n{url}")
    webbrowser.open(url)
