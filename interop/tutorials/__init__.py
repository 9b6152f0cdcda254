"""The pages for a first hour: tutorials, and fixtures for tests."""
