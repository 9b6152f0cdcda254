"""Records frames for the tests of the wire format."""
