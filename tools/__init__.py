"""Setup scripts, and generators of committed files. This package is not installed."""
