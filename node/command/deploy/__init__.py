"""Writes the keys and files for Compose, Helm and systemd."""
