"""Renders READMEs and other documents: one converter for each format, and one sanitizer for all of them."""
