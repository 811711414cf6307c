"""This package has a writer for each file format that another program reads. Each writer quotes by the rules of its format."""
