"""Small parts that every layer uses: logs, counters, background tasks, fault points."""
