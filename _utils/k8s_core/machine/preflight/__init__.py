"""This package finds what is wrong with a declaration, before anything is prepared or touched."""
