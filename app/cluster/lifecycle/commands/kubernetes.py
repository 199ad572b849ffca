"""``tondo kubernetes``: generates manifests and a Dockerfile."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Annotated

import typer

from tondo.app.client.command_options import ConfigOption
from tondo.app.terminal.output import echo, print_note


def kubernetes(
    folder: Annotated[Path, typer.Argument(help="The output folder.")] = Path("kubernetes"),
    config: ConfigOption = None,
    image: Annotated[
        str | None, typer.Option(help="The image name, including its registry. Default: tondo.")
    ] = None,
    values: Annotated[
        Path | None,
        typer.Option(help="A file with the Helm chart's values. Default: large node pools."),
    ] = None,
) -> None:
    """Generate KubeRay manifests and a Dockerfile from the settings."""
    from tondo.app.cluster.lifecycle.service.kubernetes.export import export, head_redis
    from tondo.app.cluster.lifecycle.service.kubernetes.pod_settings import WEBHOOK_ENV_VAR
    from tondo.app.installation.settings import load_settings

    settings = load_settings(config)
    result = export(settings, folder, image, values)
    for path in result.files:
        echo(str(path))
    secret_files = {"ray-token": "$HOME/.ray/auth_token"}
    secret_files |= {name: shlex.quote(path) for name, path in result.secrets.items()}
    secret_flags = " ".join(f"--from-file={name}={path}" for name, path in secret_files.items())
    if settings.alerts.webhook_url:
        secret_flags += f' --from-literal={WEBHOOK_ENV_VAR}="${WEBHOOK_ENV_VAR}"'
    print_note(
        f"create the secret: kubectl create secret generic {result.secret_name} {secret_flags}"
    )
    redis = head_redis(settings)
    if redis is None:
        print_note("warning: the Ray head is a single point of failure. Set ray.redis_url.")
    elif redis.is_cache:
        eviction_hint = "set its maxmemory-policy to noeviction"
        print_note(f"the Ray head stores its state in {redis.address}: {eviction_hint}")
