"""Normalizes dates such as 1 Jun 2026 or 01/06/26 for the time parser."""

from __future__ import annotations

import re

from tondo.features.reading.format import MONTH_DATES

CENTURY_PIVOT = 50
"""Two-digit years below this value are 20xx; all others are 19xx."""
_MONTH_NAMES = (
    "january januar janvier enero gennaio januari janeiro jänner",
    "february februar février febrero febbraio februari fevereiro",
    "march märz mrz mars marzo maart mrt março",
    "april avril abril aprile",
    "may mai mayo maggio mei maio",
    "june juni juin junio giugno junho",
    "july juli juillet julio luglio julho",
    "august août agosto augustus",
    "september septembre septiembre settembre setembro",
    "october oktober octobre octubre ottobre outubro",
    "november novembre noviembre novembro",
    "december dezember décembre diciembre dicembre dezembro",
)
_MONTH_NUMBERS = {
    spelling: number
    for number, names in enumerate(_MONTH_NAMES, 1)
    for name in names.split()
    for spelling in (name, name[:4], name[:3])
    if spelling != "jui"  # juin or juillet
}
_WEEKDAY_PATTERN = re.compile(
    r"^(?:mon|tues?|wed(?:nes)?|thu(?:rs?)?|fri|sat(?:ur)?|sun)(?:day)?\b\.?,? ?"
    r"|^(?:montag|dienstag|mittwoch|donnerstag|freitag|samstag|sonntag),? "
)
_DAY = r"(?P<day>\d{1,2})(?:st|nd|rd|th|er)?"
_MONTH = r"(?P<month>[^\W\d_]{3,10})\.?"
_YEAR = r"(?P<year>\d{4}|'?\d\d)"
_TIME_SUFFIX = r"(?P<rest>[ ,:t].*)?"
_MONTH_NAME_PATTERNS = tuple(
    re.compile(form)
    for form in (
        rf"{_DAY}(?:\.? | of | de |[-/.])?{_MONTH}(?:,? | de |[-/.])?{_YEAR}{_TIME_SUFFIX}",
        rf"{_MONTH}[-/ ]{_DAY}(?:, ?|[-/ ]){_YEAR}(?!:\d\d\b.* \d{{4}}$){_TIME_SUFFIX}",
        rf"{_MONTH} {_DAY}(?P<rest> \d\d:.*) (?P<year>\d{{4}})",  # as C's ctime writes it
        rf"(?P<year>\d{{4}})[-/ ]{_MONTH}[-/ ]{_DAY}{_TIME_SUFFIX}",
        rf"{_MONTH},?[-/ ](?P<year>\d{{4}})",
    )
)
_NUMERIC_DATE = re.compile(rf"(\d{{1,4}})([-/.])(\d{{1,2}})\2(\d{{4}}|\d{{1,2}}){_TIME_SUFFIX}")
_EAST_ASIAN_DATE = re.compile(r"^(\d{4})[年년] ?(\d\d?)[月월] ?(\d\d?)[日일] ?")
_YEAR_MONTH_PATTERN = re.compile(r"((?:19|20)\d\d)-(\d\d)")
_MONTH_AND_SHORT_YEAR = re.compile(rf"{_MONTH}[-/ ']+(?P<year>\d\d)")
_TIME_REWRITES = tuple(
    (re.compile(form), plain)
    for form, plain in (
        (r"^(?:[ ,]+(?:at |um |- )?|[:t])| uhr$| \([^()]*\)$", " "),
        # Oracle's form. Without a fraction, AM or PM, it could be the second date of a range.
        (r"^ (\d\d?)\.(\d\d)\.(\d\d)(?=[.,]\d| [ap]m)", r" \1:\2:\3"),
        (r"([ap])\. ?m\.", r"\1m"),
        (r"^ (\d{1,2}) ?([ap]m)", r" \1:00 \2"),
        (r"(?:gmt|utc)(?=[+-]\d\d)", ""),
    )
)


def normalize_date(text: str, order: str | None) -> tuple[str, bool]:
    """Rewrites a date in numeric form. Also returns whether the century was assumed.

    ``order`` is the field order for dates such as 01/02/25. Unrecognized text is returned
    unchanged.
    """
    normalized_text = _WEEKDAY_PATTERN.sub("", " ".join(text.lower().split()))
    normalized_text = _EAST_ASIAN_DATE.sub(r"\1/\2/\3 ", normalized_text).rstrip()
    if match := _YEAR_MONTH_PATTERN.fullmatch(normalized_text):
        return f"{normalized_text}-01", False
    if match := _NUMERIC_DATE.fullmatch(normalized_text):
        first, _, middle, last, time_suffix = match.groups()
        if len(first) == 4 or len(last) == 4:
            return f"{first}/{middle}/{last}{_normalize_time_of_day(time_suffix)}", False
        if order == "year-first" and len(first) == 2:
            return (
                f"{_expand_year(first)}/{middle}/{last}{_normalize_time_of_day(time_suffix)}",
                True,
            )
        if order in ("day-first", "month-first") and len(last) == 2:
            return (
                f"{first}/{middle}/{_expand_year(last)}{_normalize_time_of_day(time_suffix)}",
                True,
            )
    # Without the option, Nov-25 could also be a day.
    for pattern in (
        (*_MONTH_NAME_PATTERNS, _MONTH_AND_SHORT_YEAR)
        if order == MONTH_DATES
        else _MONTH_NAME_PATTERNS
    ):
        if (match := pattern.fullmatch(normalized_text)) and match["month"] in _MONTH_NUMBERS:
            parts = match.groupdict()
            year = parts["year"].lstrip("'")
            date = f"{_expand_year(year)}/{_MONTH_NUMBERS[parts['month']]}/{parts.get('day', 1)}"
            return f"{date}{_normalize_time_of_day(parts.get('rest'))}", len(year) == 2
    return text, False


def format_compact_date(number: int, order: str) -> str:
    """Formats a number such as 950324, 24031995 or 202511 as YYYY-MM-DD, without validation.

    ``order`` is the date field order, or ``months`` for a year and month without a day.
    """
    digits = f"{number:06}" if number < 10**6 else f"{number:08}"
    if order == MONTH_DATES:
        return f"{digits[:4]}-{digits[4:]}-01" if digits[:2] in ("19", "20") else digits
    if order == "year-first":
        year, month, day = digits[:-4], digits[-4:-2], digits[-2:]
    else:
        day, month, year = digits[:2], digits[2:4], digits[4:]
        day, month = (month, day) if order == "month-first" else (day, month)
    year = _expand_year(year)
    return f"{year}-{month}-{day}" if year[:2] in ("19", "20") else digits


def is_month_name(word: str) -> bool:
    """Checks whether a lowercase word is a month name or abbreviation."""
    return word in _MONTH_NUMBERS


def month_number(word: str) -> int | None:
    """Returns the month number for a lowercase name or abbreviation, or None."""
    return _MONTH_NUMBERS.get(word)


def _expand_year(digits: str) -> str:
    if len(digits) == 4:
        return digits
    return f"{20 if int(digits) < CENTURY_PIVOT else 19}{digits}"


def _normalize_time_of_day(time_suffix: str | None) -> str:
    text = time_suffix or ""
    for pattern, replacement in _TIME_REWRITES:
        text = pattern.sub(replacement, text)
    return text.rstrip().upper()
