"""Value types, keys, windows and names, which definitions and engines share."""
