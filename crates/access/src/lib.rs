//! Authenticates HTTP callers as the cluster's users and applies the cluster's ACLs.
