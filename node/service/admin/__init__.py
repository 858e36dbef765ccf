"""Edits of ``gitquorum/access``: accounts, rights, webhooks and the lists."""
