"""Kerberos, against MIT's KDC on loopback."""
