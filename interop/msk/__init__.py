"""IAM authentication to Amazon MSK, against mocks on loopback."""
