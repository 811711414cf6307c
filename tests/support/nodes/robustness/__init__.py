"""Commands and faults on real nodes while clients read, write and watch: tests/soak/robustness and tests/soak/power."""
