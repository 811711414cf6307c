"""The survey, the plan and the steps of the control plane."""
