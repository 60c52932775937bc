"""The built-in autoscaler, which sets the number of pods of the Helm chart (docs/operations/autoscaling.md)."""
