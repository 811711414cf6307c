"""This package has the code that runs on controllers and workers. It never imports from ``master``."""
