"""What the Python suites share: nodes, clusters, ports, waiting and expectations. `interop/README.md` has a map."""
