"""Handles text from users: reads user-edited files, and escapes text for display on a terminal."""
