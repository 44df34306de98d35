"""Send results, messages and progress to the terminal, a pager or a pipe. ``render`` makes their text."""
