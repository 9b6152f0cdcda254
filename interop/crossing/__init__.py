"""One seeded test that combines the features. docs/contributing/testing.md describes it."""
