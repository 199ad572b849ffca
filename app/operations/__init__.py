"""How operations are declared, authorized, audited and run. Each subject declares its own."""
