"""Service levels: request counts, availability and error budgets."""
