"""What runs on a controller. It never imports from ``master``."""
