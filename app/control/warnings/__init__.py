"""Warnings of a plan about changes that are valid, but probably not intended."""
