"""Scheduled backups: stores the schedules, runs what is due, and reports the results."""
