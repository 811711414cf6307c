"""The ways into the engine: runners, states, timers and fleets."""
