"""Client metrics."""
