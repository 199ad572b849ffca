"""Drafts a project from a table of events, with a label computed from the later events."""
