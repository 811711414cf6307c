"""The steps that workflows consist of. Each is a value, and knows how to execute itself."""
