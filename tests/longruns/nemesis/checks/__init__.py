"""The checkers that judge a run, with tests which show that they detect violations."""
