"""Provider adapters, which build requests and parse responses in each provider's schema."""
