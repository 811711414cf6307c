"""This package holds the workflows. Each yields steps from the configuration and the request, and the engine executes them."""
