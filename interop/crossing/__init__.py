"""One seeded test that combines the features. docs/testing.md describes it."""
