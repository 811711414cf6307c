"""What a controller does on request beside a rollout: restore, drill, reboot, repair and departure."""
