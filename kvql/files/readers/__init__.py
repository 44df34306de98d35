"""Read the rows of a file for IMPORT. There is a module for each format."""
