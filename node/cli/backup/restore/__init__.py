"""Restores a backup's repositories, accounts and rights to a cluster."""
