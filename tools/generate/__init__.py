"""Generators of the manual's tables, specifications and screenshots.

``make generate-NAME`` runs the module NAME. With ``--check``, a module only compares its output.
"""
