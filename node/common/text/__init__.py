"""Handles text from users: reads the files that they save, and escapes text that is shown on a terminal."""
