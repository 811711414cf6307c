"""This package has a controller's part in the commands beside a rollout: restore, drill, reboot, repair and removal."""
