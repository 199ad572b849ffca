"""Plan warnings for changes that are valid but probably unintended."""
