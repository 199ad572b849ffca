"""Detects personal data (PII) with regular expressions and checksum validation."""

from __future__ import annotations

import ipaddress
import re

from tondo.genai_gateway.guardrails.detector import Pattern, PatternDetector

# A match next to a letter or digit is part of a longer token and is ignored. Only ASCII
# counts, because Chinese and Japanese put no spaces around numbers.
_WORD_START = r"(?<![A-Za-z0-9])"
_WORD_END = r"(?![A-Za-z0-9])"

# A list marker may precede a number ("-555-..."), but part of a longer number may not.
_NUMBER_START = rf"{_WORD_START}(?<![A-Za-z0-9][.+\-])"

# Domains may have letters of any script. Before the @ only Latin letters count, because Chinese
# puts no space between a word and an address.
_LATIN_LETTERS = "A-Za-z\u00c0-\u00d6\u00d8-\u00f6\u00f8-\u024f"
_LOCAL_PART_CHAR = rf"[{_LATIN_LETTERS}0-9._%+\-]"
_EMAIL = re.compile(
    rf"{_WORD_START}[{_LATIN_LETTERS}0-9]{_LOCAL_PART_CHAR}{{0,63}}@(?:[^\W_](?:[\w\-]{{0,61}}[^\W_])?\.){{1,6}}"
    rf"(?:[{_LATIN_LETTERS}]{{2,24}}|[^\W\x00-\x7f]{{2,24}}){_WORD_END}"
)
# Without spaces, in groups as on the card, or digit by digit; other groups are separate numbers.
_CARD = re.compile(
    rf"{_WORD_START}(?:[1-6]\d{{11,18}}|[1-6]\d{{3}}([ \-])(?:\d{{4}}\1\d{{4}}\1\d{{1,7}}"
    rf"|\d{{6}}\1\d{{4,5}})|(?<!\d[ \-])[1-6](?:[ \-]\d){{11,18}}){_WORD_END}"
)
_IBAN = re.compile(rf"{_WORD_START}[A-Za-z]{{2}}\d{{2}}(?: ?[A-Za-z0-9]){{11,30}}{_WORD_END}")
_SSN = re.compile(rf"{_NUMBER_START}\d{{3}}([ \-])\d{{2}}\1\d{{4}}(?![A-Za-z0-9\-])")
_IPV4 = re.compile(r"(?<![A-Za-z0-9.])(?:\d{1,3}\.){3}\d{1,3}(?![A-Za-z0-9]|\.\d)")
_IPV6 = re.compile(
    r"(?<![A-Za-z0-9:.])(?:[0-9A-Fa-f]{0,4}:){2,7}[0-9A-Fa-f]{0,4}(?![A-Za-z0-9:]|\.\d)"
)
_PHONE = re.compile(
    rf"(?:{_WORD_START}(?<!\+)\+[1-9]\d{{0,2}}(?:[ .\-]?\(?\d{{1,5}}\)?){{2,6}}"
    rf"|{_NUMBER_START}(?:(?:(?:001|1)[ .\-]?)?(?:\(\d{{3}}\) ?|\d{{3}}[ .\-])\d{{3}}[ .\-]\d{{4}}"
    # In most European countries, national numbers begin with 0. To exclude dates and parts of other
    # numbers, no digits may precede it, and only spaces may separate groups after the area code.
    r"|(?<!\d )(?:\(0[1-9]\d{0,4}\)|0[1-9]\d{0,4})[ \-]?\d{2,8}(?: \d{2,4}){0,4}))"
    r"(?:x\d{1,6})?(?<=\d)(?![A-Za-z0-9\-])"
)

# Issuer prefixes and their valid card number lengths.
_CARD_LENGTHS: tuple[tuple[str, tuple[int, ...]], ...] = (
    (r"4", (16, 19)),
    (r"5[1-5]|222[1-9]|22[3-9]|2[3-6]|27[01]|2720", (16,)),
    (r"3[47]", (15,)),
    (r"30[0-5]|36|38", (14,)),
    (r"2131|1800", (15,)),
    (r"35", (16,)),
    (r"6011|62|64[4-9]|65", (16, 17, 18, 19)),
    (r"50[0-3]\d|5893|6304|6759|676[1-3]", (12, 13, 14, 15, 16, 17, 18, 19)),
)

# The countries with IBANs and their lengths, from SWIFT's registry.
_IBAN_LENGTHS = """
AD24 AE23 AL28 AT20 AZ28 BA20 BE16 BG22 BH22 BR29 BY28 CH21 CR22 CY28 CZ24 DE22 DK18 DO28 EE20 EG29
ES24 FI18 FO18 FR27 GB22 GE22 GI23 GL18 GR27 GT28 HR21 HU28 IE22 IL23 IQ23 IS26 IT27 JO30 KW30 KZ20
LB28 LC32 LI21 LT20 LU20 LV21 LY25 MC27 MD24 ME22 MK19 MR27 MT31 MU30 NL18 NO15 PK24 PL28 PS29 PT25
QA29 RO24 RS22 SA24 SC31 SE24 SI19 SK24 SM27 TN24 TR26 UA29 VA22 VG24 XK20
"""
_IBAN_COUNTRY_LENGTHS = frozenset(_IBAN_LENGTHS.split())


def has_valid_luhn_checksum(text: str) -> bool:
    """Validates a payment card number's Luhn checksum (ISO/IEC 7812)."""
    digits = [int(c) for c in reversed(text) if c.isdigit()]
    doubled_digits = [d * 2 - 9 if d > 4 else d * 2 for d in digits[1::2]]
    return 12 <= len(digits) <= 19 and (sum(digits[::2]) + sum(doubled_digits)) % 10 == 0


def is_valid_card(text: str) -> bool:
    """Validates a card number's issuer prefix, length and Luhn checksum."""
    digits = "".join(c for c in text if c.isdigit())
    lengths = next((n for prefix, n in _CARD_LENGTHS if re.match(prefix, digits)), ())
    return len(digits) in lengths and has_valid_luhn_checksum(digits)


def is_valid_iban(text: str) -> bool:
    """Checks an IBAN's country-specific length and its checksum (ISO 13616)."""
    iban = text.replace(" ", "").upper()
    if f"{iban[:2]}{len(iban)}" not in _IBAN_COUNTRY_LENGTHS:
        return False
    return int("".join(str(int(c, 36)) for c in iban[4:] + iban[:4])) % 97 == 1


def is_valid_ssn(text: str) -> bool:
    """Validates a US Social Security number against the SSA's 2011 rules."""
    area, group, serial = text[:3], text[4:6], text[7:]
    return area not in ("000", "666") and area < "900" and group != "00" and serial != "0000"


def is_personal_ip_address(text: str) -> bool:
    """Checks whether a string is an IP address that could identify a person."""
    try:
        ip = ipaddress.ip_address(text)
    except ValueError:
        return False
    # Without a digit, "a::b" is valid too, but it is much more often C++.
    has_digit = any(c.isdigit() for c in text)
    return has_digit and not (ip.is_unspecified or ip.is_loopback)


def is_valid_phone(text: str) -> bool:
    """Checks a phone number's length: 7 to 15 digits (E.164), or 9 to 11 in national format."""
    min_digits, max_digits = (
        (9, 11) if text.startswith(("0", "(0")) and text[:3] != "001" else (7, 15)
    )
    return min_digits <= sum(c.isdigit() for c in text.partition("x")[0]) <= max_digits


PII_PATTERNS = {
    "email": Pattern("EMAIL", _EMAIL, "@"),
    "card": Pattern("CARD", _CARD, "", is_valid_card),
    "iban": Pattern("IBAN", _IBAN, "", is_valid_iban, grouped=True),
    "ssn": Pattern("SSN", _SSN, "", is_valid_ssn),
    "phone": Pattern("PHONE", _PHONE, "", is_valid_phone, grouped=True),
    "ip": Pattern("IP", _IPV4, ".", is_personal_ip_address),
    "ipv6": Pattern("IP", _IPV6, ":", is_personal_ip_address),
}
PII_KINDS = ("card", "email", "iban", "ip", "phone", "ssn")

_PREFILTER = re.compile(r"[0-9@]|::")

# Matches a possibly incomplete finding at the end of the text: a partial IBAN, a partial email
# address, or a trailing run of words and digit groups.
_PARTIAL_MATCH_PATTERN = re.compile(
    r"(?:[A-Za-z]{2}\d{2}(?: ?[A-Za-z0-9]){0,30} ?"
    rf"|{_LOCAL_PART_CHAR}+@(?:[\w\-]{{1,63}}\.){{0,6}}[\w\-]{{0,63}}"
    rf"|[{_LATIN_LETTERS}0-9@._%+\-:()]+(?: [A-Z0-9()+.\-]+)* ?)\Z"
)


def create_pii_detector(kinds: tuple[str, ...] = PII_KINDS) -> PatternDetector:
    """Creates a detector for the given kinds of personal data."""
    names = [*kinds, *(["ipv6"] if "ip" in kinds else [])]
    return PatternDetector(
        [PII_PATTERNS[name] for name in names], _PREFILTER, _PARTIAL_MATCH_PATTERN
    )
