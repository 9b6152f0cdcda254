"""The Java client copies a topic exactly once."""
