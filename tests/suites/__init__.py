"""Named test suites: what they contain, which ones a change affects, and how they run.

CONTRIBUTING.md explains the commands. The suites are defined in suites.toml.
"""
