"""Converts what earlier releases have stored into the current form.

It may import any part that it converts. Code that serves requests sees only the current form, and
may not import this package. Only a node's startup, its background jobs, restores and commands do.
"""
