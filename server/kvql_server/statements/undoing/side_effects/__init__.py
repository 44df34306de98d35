"""Find the effects of a mistake, and of its undo, on rows that the mistake did not write itself."""
