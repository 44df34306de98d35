"""Run an undo: choose its commits, check privileges, run the phases for each part, and report the result."""
