"""Signing in, and the viewer's own tokens and keys."""
