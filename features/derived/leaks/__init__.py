"""The check that a derived table does not see the future."""
