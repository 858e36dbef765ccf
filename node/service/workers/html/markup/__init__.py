"""Renders READMEs and other documents.
Each format has its own converter, and all formats share one sanitizer."""
