"""TLS for clients and between nodes: certificates, their renewal, and connections."""
