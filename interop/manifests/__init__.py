"""Topics, users and connectors from files."""
