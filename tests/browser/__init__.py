"""The page in the distribution's Chromium, on three real nodes."""
