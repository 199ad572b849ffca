"""``tondo serve``: the prediction service as one process, without Ray."""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Annotated

import typer

from tondo.app.client.command_options import ConfigOption
from tondo.app.errors import Usage, usage
from tondo.app.installation import entry_point
from tondo.app.terminal.output import print_note
from tondo.app.version import current_version
from tondo.features.durations import parse_duration

_SIZE_UNITS = {"kb": 10**3, "mb": 10**6, "gb": 10**9}
_FOLLOWER_DEFAULTS = {"--poll": "500ms", "--alert-after": "5m", "--log-limit": "1GB"}


def serve(
    file: Annotated[
        Path | None, typer.Argument(help="A file from tondo models export --features.")
    ] = None,
    follow: Annotated[
        list[str] | None,
        typer.Option(metavar="URL", help="Follow this platform. Repeat it for other regions."),
    ] = None,
    deployment: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="A deployment or chain to follow. Repeatable."),
    ] = None,
    name: Annotated[
        str,
        typer.Option(
            help="The name under which a file is served (default: as it was deployed), "
            "or a follower's own name (default: the host name)."
        ),
    ] = "",
    trust: Annotated[
        list[str] | None,
        typer.Option(metavar="KEY", help="Accept only this signing key. Repeatable."),
    ] = None,
    max_age: Annotated[
        str | None,
        typer.Option(
            metavar="TIME",
            help="Report stored features as stale after at most this long without an update. "
            "Default: 1d for a file, 1h for a follower.",
        ),
    ] = None,
    poll: Annotated[
        str | None, typer.Option(metavar="TIME", help="How often a follower asks. Default: 500ms.")
    ] = None,
    alert_after: Annotated[
        str | None,
        typer.Option(
            metavar="TIME", help="How long a follower may be silent or failing. Default: 5m."
        ),
    ] = None,
    log_limit: Annotated[
        str | None,
        typer.Option(metavar="SIZE", help="The disk space for unsent predictions. Default: 1GB."),
    ] = None,
    host: Annotated[
        str | None, typer.Option(help="Overrides http.host. Beyond loopback, it serves TLS.")
    ] = None,
    port: Annotated[int | None, typer.Option(help="Overrides the setting http.port.")] = None,
    config: ConfigOption = None,
) -> None:
    """Serve an exported file or follow a platform, without Ray.

    A follower reads its API key from TONDO_API_KEY.
    """
    follower_options = {"--poll": poll, "--alert-after": alert_after, "--log-limit": log_limit}
    if (file is None) == (not follow):
        raise Usage("pass either a file or --follow", "For example: tondo serve returns.tondo")
    if follow and not deployment:
        raise Usage("--follow requires a deployment", "Add --deployment NAME.")
    for option, value in {"--deployment": deployment, **follower_options}.items():
        if value and not follow:
            raise Usage(f"{option} requires --follow", f"Remove {option}.")
    with entry_point.fast_command_imports(), ThreadPoolExecutor(1) as background:
        from tondo.app.access.signing import validate_public_key
        from tondo.app.installation.home import Home
        from tondo.app.installation.private_files import require_private_files
        from tondo.app.installation.settings import load_settings, with_address
        from tondo.app.installation.variables import api_key
        from tondo.app.serving.edge.service.model_file import ModelFile

        with usage():
            settings = with_address(load_settings(config), host, port)
            trusted_keys = {*map(validate_public_key, trust or settings.models.keys)}
            age_limit = parse_duration(max_age or ("1h" if follow else "1d"))
        require_private_files(settings)
        if follow or settings.http.auth == "on":  # otherwise it writes nothing there
            Home(settings.home).make()
        if settings.requires_tls:
            from tondo.app.installation.generated_tls import trust_hint, with_machine_certificate

            settings = with_machine_certificate(settings)
            if hint := trust_hint(settings):
                print_note(hint)
        # Unpacking the file takes about as long as the remaining imports.
        unpacking = background.submit(ModelFile, file, trusted_keys) if file else None
        from tondo.app.serving.edge.service.serving import ServeOptions, serve_file
        from tondo.serving.inputs.arrow import keep_arrow_from_importing_pandas

        if entry_point.is_command:
            keep_arrow_from_importing_pandas()
    options = ServeOptions(settings, trusted_keys, age_limit, print_note)
    if unpacking is not None:
        with closing(unpacking.result()) as model_file:
            serve_file(model_file, name, options)
        return
    from tondo.app.serving.edge.service.following.assembly import serve_following
    from tondo.app.serving.edge.service.following.follower import FollowOptions

    values = {
        option: text or _FOLLOWER_DEFAULTS[option] for option, text in follower_options.items()
    }
    with usage():
        interval, patience = map(parse_duration, (values["--poll"], values["--alert-after"]))
    if patience < 2 * interval:
        raise Usage("--alert-after must be at least twice --poll", "Raise --alert-after.")
    following = FollowOptions(
        urls=follow or (),
        deployments=deployment or (),
        name=name,
        key=api_key(),
        poll=interval,
        alert_after=patience,
        log_bytes=_parse_size(values["--log-limit"]),
        release=current_version(),
    )
    serve_following(following, options)


def _parse_size(text: str) -> int:
    match = re.fullmatch(r"([1-9][0-9]{0,8}) ?([kmg]b)", text.strip().lower())
    if match is None:
        raise Usage(f"invalid size {text!r}", "Use a size such as 500MB or 2GB.")
    return int(match[1]) * _SIZE_UNITS[match[2]]
