"""Mirrors between clusters."""
