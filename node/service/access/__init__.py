"""Authenticates and authorizes requests, from this node's copy of the access records."""
