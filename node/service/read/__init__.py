"""Serves read requests: listings, refs, fetches, bundles and downloads."""
