"""The roll: the one loop that takes nodes through an action, wave by wave."""
