"""The MongoDB connectors."""
