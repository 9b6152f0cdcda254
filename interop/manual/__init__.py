"""Runs the tutorials and the how-to pages as they are written."""
