"""Gathers the facts that decide which commits an approval covers, and who may give it."""
