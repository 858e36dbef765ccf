"""Brings the source's protection rules along with an import.

Each host has a module that reads its rules as ``SourceRules``. ``source_rules.py`` gives them this
cluster's patterns, and ``copier.py`` writes them. Where the two sides differ, a copy errs on the
strict side. Every requirement that it lacks is named, and fails the import. So is every field that
these modules do not know (``fields.py``).
"""
