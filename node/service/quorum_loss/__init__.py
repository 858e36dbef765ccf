"""Recovers repositories that have lost a majority of their voters."""
