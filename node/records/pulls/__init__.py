"""Pull requests: their records, and pure functions that edit them and judge a merge."""
