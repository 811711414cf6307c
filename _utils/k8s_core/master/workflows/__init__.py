"""The master's workflows. Each yields its steps from the configuration and the request; ``engine`` executes them."""
