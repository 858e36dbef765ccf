"""Plants bugs by removing one rule at a time from the real core, and measures how many schedules it
takes to find each bug.

Seeds change their meaning with the generator, so preserve a regression as a planted bug, a
transcript or a unit test. The suite replays each bug's directed scenario or recorded seed, and
``--record`` updates the seeds.
"""
