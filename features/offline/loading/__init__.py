"""The steps of a load: which files and rows are new, and what a replacement removes."""
