"""Steps, the loop that executes them, and its bookkeeping."""
