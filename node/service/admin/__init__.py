"""Edits the accounts, rights, webhooks, and lists of nodes and repositories that are stored in
``gitquorum/access``."""
