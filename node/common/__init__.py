"""What every part uses: interfaces to the outside, errors, background jobs, limiters, logs,
connections and keys.

It may import only ``protocol``.
"""
