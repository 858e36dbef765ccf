"""Keys and certificates: the node's signing key, SSH host keys, TLS."""
