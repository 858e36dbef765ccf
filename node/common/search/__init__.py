"""The language of the code search: parses a query, and matches it against one file.

The index and the search within one revision share this code, so they find the same lines.
"""
