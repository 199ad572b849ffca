"""Finds the S3 endpoint as AWS's own tools do. PyArrow and PyIceberg ignore that of a profile."""

from __future__ import annotations

import configparser
import os
import re
from pathlib import Path


def s3_endpoint() -> str:
    """Returns the URL that the environment or the AWS profile sets, or "" for AWS itself.

    Raises OSError if a file with an endpoint is invalid, rather than sending requests to AWS.
    """
    variables = os.environ
    if url := variables.get("AWS_ENDPOINT_URL_S3") or variables.get("AWS_ENDPOINT_URL"):
        return url
    sections = _read_config(os.path.expanduser(variables.get("AWS_CONFIG_FILE", "~/.aws/config")))
    name = variables.get("AWS_DEFAULT_PROFILE") or variables.get("AWS_PROFILE") or "default"
    profile = sections.get(f"profile {name}") or sections.get(name, {})
    switch = "ignore_configured_endpoint_urls"
    if variables.get(f"AWS_{switch.upper()}", profile.get(switch, "")).lower() == "true":
        return ""
    s3_settings = sections.get(f"services {profile.get('services')}", {}).get("s3", "")
    match = re.search(r"^endpoint_url\s*=\s*(\S+)", s3_settings, re.MULTILINE)
    return match[1] if match else profile.get("endpoint_url", "")


def _read_config(path: str) -> dict[str, dict[str, str]]:
    try:
        text = Path(path).read_text(errors="replace")
    except OSError:
        return {}
    if "endpoint_url" not in text:
        return {}
    parser = configparser.RawConfigParser(strict=False)
    try:
        parser.read_string(text)
    except configparser.Error:  # its message may quote a secret
        raise OSError(f"{path} is not a valid AWS configuration file") from None
    return {" ".join(name.replace('"', "").split()): dict(parser[name]) for name in parser}
