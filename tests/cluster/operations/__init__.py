"""Tests of what an operator does: commands, backups, growth, monitoring and the tutorials."""
