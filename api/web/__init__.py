"""The page: gitquorum in a browser."""
