"""Automation: schedules, rules and maintenance jobs."""
