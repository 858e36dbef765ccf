"""Reads: listings, refs, fetches, bundles and downloads."""
