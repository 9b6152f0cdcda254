"""Tiered and diskless topics on object stores."""
