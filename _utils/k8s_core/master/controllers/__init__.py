"""This package holds the survey, the plan and the steps of the control plane."""
