"""Send results, messages and progress to the terminal, a pager or a pipe. The package ``render`` produces the text.

Start with ``output``, which writes rows and messages to standard output, and notices and errors to standard error. At
the prompt, ``results`` shows as much of a result as fits on the screen, and ``pager`` shows longer texts. ``waiting``
indicates that a statement is still running, and ``progress`` shows how far a script or an IMPORT has got.
"""
