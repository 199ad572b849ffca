"""Gregorian calendar arithmetic that works on both integers and NumPy arrays.

Times are µs since 1970, and days are counted from 1970-01-01.
"""

from __future__ import annotations

from typing import Any

from tondo.features.durations import DAY


def civil_from_days(days: Any) -> tuple[Any, Any, Any]:
    """Converts days since 1970 (int or array) to year, month, day (Hinnant's civil_from_days)."""
    shifted_days = days + 719_468
    day_of_era = shifted_days % 146_097
    year_of_era = (
        day_of_era - day_of_era // 1460 + day_of_era // 36_524 - day_of_era // 146_096
    ) // 365
    day_of_year = day_of_era - (365 * year_of_era + year_of_era // 4 - year_of_era // 100)
    shifted_month = (5 * day_of_year + 2) // 153
    month, day = (shifted_month + 2) % 12 + 1, day_of_year - (153 * shifted_month + 2) // 5 + 1
    return year_of_era + shifted_days // 146_097 * 400 + (month <= 2), month, day


def month_start(year: Any, month: Any) -> Any:
    """Returns the first day of a month. Month 13 is the next January."""
    year = year - (month <= 2)
    day_of_year = (153 * ((month + 9) % 12) + 2) // 5
    return year * 365 + year // 4 - year // 100 + year // 400 + day_of_year - 719_468


def weekday(time: Any) -> Any:
    """Returns the day of the week. Monday is 0."""
    return (time // DAY + 3) % 7


def day_of_year(time: Any) -> Any:
    """Returns the day of the year, from 1."""
    return time // DAY - month_start(civil_from_days(time // DAY)[0], 1) + 1


def days_in_month(time: Any) -> Any:
    """Returns the length of the month in days."""
    year, month, _ = civil_from_days(time // DAY)
    return month_start(year, month + 1) - month_start(year, month)


def iso_week(time: Any) -> tuple[Any, Any]:
    """Returns the ISO 8601 year and week. A week belongs to the year of its Thursday."""
    thursday = time // DAY - weekday(time) + 3
    year = civil_from_days(thursday)[0]
    return year, (thursday - month_start(year, 1)) // 7 + 1


def period_start(time: Any, period: str | int) -> Any:
    """Rounds down to a ``week``, ``month``, ``quarter``, ``year``, or a multiple of some µs."""
    if isinstance(period, int):
        return time - time % period
    if period == "week":
        return (time // DAY - weekday(time)) * DAY
    year, month, _ = civil_from_days(time // DAY)
    months = {"month": 1, "quarter": 3, "year": 12}[period]
    return month_start(year, month - (month - 1) % months) * DAY
