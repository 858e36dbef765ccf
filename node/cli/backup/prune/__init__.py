"""Decides which backups stay, and removes the others."""
