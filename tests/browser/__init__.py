"""Tests of the web pages in the distribution's Chromium, against three real nodes."""
