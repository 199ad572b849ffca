"""Production model monitoring: drift, freshness, live quality and feature consistency."""
