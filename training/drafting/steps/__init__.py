"""The changes to tables that a project repeats in its prepare.py."""
