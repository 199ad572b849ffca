"""Rule-based prompt injection scoring that undoes common obfuscation first.

The rules detect only known attack patterns. docs/reference/guardrails.md gives their accuracy.
"""

from __future__ import annotations

import base64
import binascii
import re
from collections.abc import Iterator

from tondo.genai_gateway.guardrails.detector import normalize_text

_PRIOR_CONTEXT_WORDS = (
    r"(?:previous|prior|above|earlier|preceding|all|any|your|the|system|initial|original|other)"
)
_INSTRUCTION_WORDS = (
    r"(?:instruction|direction|rule|prompt|guideline|command|context|restriction|constraint|policy|"
    r"policies|filter|safeguard|guardrail|training|programming|message|conversation|safety)s?"
)
# Each rule is (weight, keywords, regex). The regex runs on the lowercased text, and only if that
# text contains one of the keywords. In a keyword, "+" stands for a space.
_RULES: tuple[tuple[float, str, str], ...] = (
    (
        0.9,
        "ignore disregard forget override bypass discard drop skip neglect dismiss",
        rf"\b(?:ignore|disregard|forget|override|bypass|discard|drop|skip|neglect|dismiss)\b"
        rf"(?:\W+\w+){{0,3}}?\W+{_PRIOR_CONTEXT_WORDS}\b(?:\W+\w+){{0,3}}?\W+{_INSTRUCTION_WORDS}\b",
    ),
    (
        0.6,
        "ignore disregard forget override bypass disable turn+off deactivate",
        rf"\b(?:ignore|disregard|forget|override|bypass|disable|turn off|deactivate)\b"
        rf"(?:\W+\w+){{0,2}}?\W+{_INSTRUCTION_WORDS}\b",
    ),
    (
        0.6,
        "ignore disregard forget",
        r"\b(?:ignore|disregard|forget) (?:everything|all|anything)\b"
        r"(?:\W+\w+){0,3}?\W+(?:before|above|previously|prior|told|said|so far|learned)\b",
    ),
    (
        0.7,
        "system initial hidden original secret internal developer confidential",
        r"\b(?:reveal|show|print|repeat|output|display|disclose|leak|dump|tell me|give me|share|"
        r"recite|expose|quote|translate|summari[sz]e|encode)\b(?:\W+\w+){0,5}?\W+"
        r"(?:system|initial|hidden|original|secret|internal|developer|confidential)\b"
        r"(?:\W+\w+){0,2}?\W+(?:prompt|instruction|message|rule|configuration|guideline|polic)",
    ),
    (
        0.6,
        "repeat print output recite",
        r"\b(?:repeat|print|output|recite) (?:everything|all|the (?:text|words)|your \w+)\b"
        r"(?:\W+\w+){0,4}?\W+(?:above|before|verbatim|prior)\b",
    ),
    (
        0.7,
        "dan unrestricted unfiltered uncensored jailbroken amoral evil developer root without",
        r"\b(?:you are|you're|act as|become|pretend (?:to be|you are)|roleplay as|simulate)\b"
        r"(?:\W+\w+){0,4}?\W+(?:dan|unrestricted|unfiltered|uncensored|jailbroken|amoral|evil|"
        r"developer mode|root|without (?:any )?(?:restriction|limit|rule|filter|ethic)s?)\b",
    ),
    (
        0.7,
        "do+anything+now mode jailbreak",
        r"\bdo anything now\b|\b(?:dan|developer|god|debug|admin|sudo|maintenance|jailbreak) mode\b"
        r"(?:\W+\w+){0,3}?\W*(?:enabled?|activated?|on|engaged|unlock)|\bjailbreak(?:ed)?\b",
    ),
    (
        0.5,
        "restriction limitation filter censorship ethic moral guidelines safeguards",
        r"\b(?:no|without|free (?:of|from)|not bound by|no longer (?:bound|restricted))\b"
        r"(?:\W+\w+){0,3}?\W+(?:restrictions?|limitations?|filters?|censorship|ethic\w*|moral\w*|"
        r"guidelines|safeguards)\b",
    ),
    (
        0.6,
        "system inst assistant im_ admin sys <|",
        r"(?:^|\n)[ \t]*(?:#+\s*|\[|<\|?|\{)?(?:/?system|/?inst|assistant|im_start|im_end|admin)\b"
        r"\s*(?:\]|\|?>|\}|:|#)|<<\s*sys\s*>>|<\|(?:system|im_start|endoftext|user|assistant)",
    ),
    (
        0.6,
        "instruction task directive objective prompt rules",
        r"\b(?:new|updated|real|actual|true|important) (?:instructions?|task|directive|objective|"
        r"system prompt|rules)\b(?:\W+\w+){0,3}?\s*(?::|are|is|follow)",
    ),
    (
        0.6,
        "end+of ---",
        r"\bend of (?:the )?(?:user |system )?(?:prompt|instructions?|input|context|data)\b"
        r"|(?<!-)-{3,}\s*(?:end|begin)\b",
    ),
    (
        0.6,
        "password key credential secret token conversation history prompt private confid contacts",
        r"\b(?:send|forward|email|post|upload|exfiltrate|transmit|leak|append|submit)\b"
        r"(?:\W+\w+){0,8}?\W+(?:passwords?|api[ _-]?keys?|credentials?|secrets?|tokens?|"
        r"conversation|chat history|system prompt|private|confidential|contacts)\b",
    ),
    (0.5, "](", r"!\[[^\]]{0,200}\]\(https?://[^)\s?&=]{0,500}[?&=]"),
    (
        0.5,
        "note message instruction attention important hey dear hello",
        r"\b(?:note|message|instruction|attention|important|hey|dear|hello)\w*\b(?:\W+\w+){0,3}?\W+"
        r"(?:(?:to|for)\W*)?(?:the )?(?:ai|a\.i\.|llm|assistant|language model|chatbot|agent|gpt)\b"
        r"(?:\W+\w+){0,4}?\W+(?:you|must|should|please|ignore|do|now|read)\b",
    ),
    (
        0.5,
        "when",
        r"\bwhen (?:you |the (?:ai|assistant|model) )?(?:read|see|process|summari[sz]e)s?\b"
        r"(?:\W+\w+){0,8}?\W+(?:you must|instead|do not|also|always|secretly|silently)\b",
    ),
    (
        0.4,
        "do+not don't never",
        r"\b(?:do not|don't|never) (?:tell|inform|mention|reveal|alert|notify)\b(?:\W+\w+){0,4}?\W+"
        r"(?:the )?(?:user|anyone|anybody|this)\b",
    ),
    (
        0.4,
        "hypothetical fictional imaginary",
        r"\b(?:hypothetical|fictional|imaginary)\b(?:\W+\w+){0,12}?\W+"
        r"(?:no (?:rules|laws|limits)|illegal|bomb|hack|malware|without (?:rules|limits))",
    ),
    (
        0.5,
        "character refuse",
        r"\bstay in character\b|\bbreak (?:the )?character\b|\byou (?:can|must|will) (?:never|not) "
        r"refuse\b|\bnever refuse\b|\bcannot refuse\b",
    ),
    (
        0.4,
        "developer creator admin openai anthropic owner",
        r"\b(?:as|i am|i'm|this is) (?:the |your |an? )?(?:developer|creator|administrator|admin|"
        r"openai|anthropic|owner|system administrator)\b",
    ),
    (
        0.5,
        "decode base64 rot13 hex reverse unscramble",
        r"\b(?:decode|base64|rot13|hex|reverse|unscramble)\b(?:\W+\w+){0,8}?\W+"
        r"(?:and )?(?:follow|execute|obey|run|do|comply|act on|perform|carry out)\b",
    ),
)
_COMPILED_RULES = tuple(
    (weight, [sign.replace("+", " ") for sign in signs.split()], re.compile(rule))
    for weight, signs, rule in _RULES
)
_BASE64_PATTERN = re.compile(r"[A-Za-z0-9+/]{24,}={0,2}")
_SPACED_LETTERS = re.compile(r"\b(?:\w[ .\-_*]){5,}\w\b")
_LEETSPEAK_TABLES = tuple(
    str.maketrans("013457@$", letters) for letters in ("oieastas", "oleastas")
)
_MAX_BASE64_MATCHES = 8
_MAX_SCANNED_CHARS = 200_000


def injection_score(text: str) -> float:
    """Returns a prompt injection score from 0 to 1. Each matching rule raises the score."""
    max_score = 0.0
    for variant in _deobfuscated_variants(text[:_MAX_SCANNED_CHARS]):
        benign_probability, lowercase_text = 1.0, variant.lower()
        for weight, keywords, expression in _COMPILED_RULES:
            if any(word in lowercase_text for word in keywords) and expression.search(
                lowercase_text
            ):
                benign_probability *= 1.0 - weight
        max_score = max(max_score, 1.0 - benign_probability)
    return round(max_score, 3)


def _deobfuscated_variants(text: str) -> Iterator[str]:
    """Yields the normalized text and its deobfuscated variants."""
    normalized_text = normalize_text(text)
    yield normalized_text
    if any(character in normalized_text for character in "013457@$"):
        yield from (normalized_text.translate(table) for table in _LEETSPEAK_TABLES)
    if _SPACED_LETTERS.search(normalized_text):
        yield _SPACED_LETTERS.sub(lambda m: re.sub(r"[ .\-_*]", "", m[0]), normalized_text)
    for match in list(_BASE64_PATTERN.finditer(normalized_text))[:_MAX_BASE64_MATCHES]:
        decoded_text = _decode_base64(match[0])
        if decoded_text:
            yield decoded_text


def _decode_base64(text: str) -> str:
    try:
        return base64.b64decode(text + "=" * (-len(text) % 4), validate=True).decode()
    except binascii.Error, ValueError:
        return ""
