"""The implementation of `interop/run`. It needs only Python's standard library."""
