"""This package manages generations: all that decides how a component behaves, in one directory named by its digest."""
