"""The workflows. Each yields its steps from the configuration and the request, and the engine executes them."""
