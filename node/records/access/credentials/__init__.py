"""Tokens, SSH keys, sessions, tickets and company logins: how a client proves who it is."""
