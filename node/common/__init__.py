"""Small parts that every layer uses: logs, counters, background tasks, limiters, and fault
points."""
