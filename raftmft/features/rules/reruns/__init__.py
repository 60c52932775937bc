"""Runs rules on request: `transfer resend` and `rule run`. core/rules/reruns/ creates their events."""
