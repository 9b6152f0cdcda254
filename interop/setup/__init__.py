"""Runs `vltava setup` on hosts in namespaces."""
