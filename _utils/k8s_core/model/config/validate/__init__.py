"""This package finds the errors that show only when pillar keys are compared with each other."""
