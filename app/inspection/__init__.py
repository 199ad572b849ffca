"""Looks into trained versions: importances, test rows, and comparisons on the same rows."""
