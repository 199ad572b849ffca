"""Detects API keys, tokens and other secrets by their vendor-specific formats."""

from __future__ import annotations

import re
import string

from tondo.genai_gateway.guardrails.detector import Pattern, PatternDetector

_WORD_START = r"(?<![A-Za-z0-9])"
# The characters before the @ of a URL. Quotes end it: in JSON, the next value may have an @ too.
_USERINFO_CHAR = r"[^\s:@/\"'\\<>{}]"
_AWS_PREFIXES = ("AKIA", "ASIA", "AROA", "AIDA")
_GITHUB_PREFIXES = ("ghp_", "gho_", "ghu_", "ghs_", "ghr_")
_SLACK_PREFIXES = ("xoxa-", "xoxb-", "xoxp-", "xoxr-", "xoxs-")
_SECRET_FORMATS: tuple[tuple[str, str, str], ...] = (
    *(("AWS_KEY", mark, rf"{mark}[A-Z2-7]{{16}}(?![A-Za-z0-9])") for mark in _AWS_PREFIXES),
    *(("GITHUB_TOKEN", mark, rf"{mark}[A-Za-z0-9]{{36,255}}") for mark in _GITHUB_PREFIXES),
    ("GITHUB_TOKEN", "github_pat_", r"github_pat_[A-Za-z0-9_]{22,255}"),
    ("GITLAB_TOKEN", "glpat-", r"glpat-[A-Za-z0-9_\-]{20,64}"),
    *(("SLACK_TOKEN", mark, rf"{mark}[A-Za-z0-9\-]{{10,250}}") for mark in _SLACK_PREFIXES),
    *(("STRIPE_KEY", mark, rf"{mark}[A-Za-z0-9]{{16,99}}") for mark in ("sk_live_", "rk_live_")),
    ("ANTHROPIC_KEY", "sk-ant-", r"sk-ant-[A-Za-z0-9_\-]{20,200}"),
    ("OPENAI_KEY", "sk-", r"sk-(?!ant-)[A-Za-z0-9_\-]{20,250}"),
    ("GOOGLE_KEY", "AIza", r"AIza[A-Za-z0-9_\-]{35}(?![A-Za-z0-9_\-])"),
    ("HF_TOKEN", "hf_", r"hf_[A-Za-z0-9]{30,64}"),
    ("NPM_TOKEN", "npm_", r"npm_[A-Za-z0-9]{36}(?![A-Za-z0-9])"),
    ("PYPI_TOKEN", "pypi-", r"pypi-AgE[A-Za-z0-9_\-]{50,300}"),
    ("SENDGRID_KEY", "SG.", r"SG\.[A-Za-z0-9_\-]{22}\.[A-Za-z0-9_\-]{43}(?![A-Za-z0-9_\-])"),
    ("TONDO_KEY", "tondo_", r"tondo_[A-Za-z0-9_\-]{43}(?![A-Za-z0-9_\-])"),
    (
        "JWT",
        "eyJ",
        r"eyJ[A-Za-z0-9_\-]{8,100}\.eyJ[A-Za-z0-9_\-]{8,150}(?:\.[A-Za-z0-9_\-]{0,50})?",
    ),
    ("URL_PASSWORD", "://", rf"(?<=://){_USERINFO_CHAR}{{1,64}}:{_USERINFO_CHAR}{{3,64}}@"),
    (
        "PRIVATE_KEY",
        "-----BEGIN",
        r"-----BEGIN[A-Z0-9_-]{0,20} ?(?:[A-Z0-9]{1,12} ){0,2}PRIVATE KEY",
    ),
)

_UPPERCASE_OR_DIGIT = re.compile(r"[A-Z0-9]")


def _looks_random(text: str) -> bool:
    """Checks for an uppercase letter or digit, to rule out CSS classes like ``sk-cube-grid``."""
    return _UPPERCASE_OR_DIGIT.search(text) is not None


_STAND_IN_PASSWORD = re.compile(
    r"(?i:(?:my|your)?[_-]?(?:pass(?:wd|word)?|pwd)|x+)|\*+|\$[A-Z_]+|%s|%\(\w+\)s|\[[\w-]+\]"
)


def _has_real_password(userinfo: str) -> bool:
    """Rules out what manuals and code write in its place, as in ``user:password@``."""
    return _STAND_IN_PASSWORD.fullmatch(userinfo.partition(":")[2].removesuffix("@")) is None


_VALIDATORS = {"OPENAI_KEY": _looks_random, "URL_PASSWORD": _has_real_password}

# A secret is one word; only a private key's first line has spaces.
_PARTIAL_MATCH_PATTERN = re.compile(r"(?:-----BEGIN[A-Z0-9 \-]*|\S+)\Z")


_SECRET_PREFIXES = sorted({mark for _, mark, _ in _SECRET_FORMATS})
_ANY_PREFIX = re.compile("|".join(map(re.escape, _SECRET_PREFIXES)))
_PARTIAL_PREFIXES = {mark[:n] for mark in _SECRET_PREFIXES for n in range(1, len(mark))}
_TRAILING_PARTIAL_PREFIX = re.compile(
    rf"(?:{'|'.join(map(re.escape, sorted(_PARTIAL_PREFIXES)))})\Z"
)
# Every mark has one of these characters, after letters only. A text without them can at most end
# with the beginning of a mark.
_PREFIX_CHARACTERS = re.compile(r"[AJS_:\-]")
_ALNUM = string.ascii_letters + string.digits


class SecretsDetector(PatternDetector):
    """Detects API keys, tokens, URL passwords and private keys.

    When streaming, a word is buffered only if it contains a known secret prefix, such as ``ghp_``,
    or ends with part of such a prefix.
    """

    def partial_match_start(self, text: str) -> int:
        start = super().partial_match_start(text)
        tail = text[start:]
        has_partial_prefix = _TRAILING_PARTIAL_PREFIX.search(tail) is not None
        return start if has_partial_prefix or _ANY_PREFIX.search(tail) else len(text)

    def can_skip(self, text: str) -> bool:
        if _PREFIX_CHARACTERS.search(text):
            return False
        return text[len(text.rstrip(_ALNUM)) :] not in _PARTIAL_PREFIXES


def _compile_secret_pattern(prefix: str, expression: str) -> re.Pattern[str]:
    return re.compile((_WORD_START if prefix[0] not in "-:" else "") + expression)


def create_secrets_detector() -> SecretsDetector:
    """Creates a detector for all supported secret formats."""
    patterns = [
        Pattern(kind, _compile_secret_pattern(prefix, expression), prefix, _VALIDATORS.get(kind))
        for kind, prefix, expression in _SECRET_FORMATS
    ]
    return SecretsDetector(patterns, None, _PARTIAL_MATCH_PATTERN)
