"""Named test suites, which suites.toml defines. CONTRIBUTING.md explains the commands."""
